//! Blanks variables and commands in the engine's replies, for clients that could not read them with
//! `exec`. They often contain passwords.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::StreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::Response;
use hyper::body::Frame;
use hyper::header::CONTENT_LENGTH;
use longshore_model::container::Owner;
use serde_json::Value;

use super::link::{BoxError, Pieces};
use super::routes::Route;

/// Most bytes of one JSON value: a list of some 20,000 containers.
const LINE_BYTES_MAX: usize = 64 << 20;

/// JSON pointers, for a container in a list and on its own.
const OF_CONTAINER: &[&str] = &[
    "/Args",
    "/Command",
    "/Config/Cmd",
    "/Config/Entrypoint",
    "/Config/Env",
    "/Config/Healthcheck/Test",
    "/Config/Labels/dev.longshore.hooks",
    "/HostConfig/LogConfig/Config",
    "/HostConfig/Mounts",
    "/Labels/dev.longshore.hooks",
    "/Path",
    "/State/Error",
    "/State/Health/Log",
];
/// For an image and a step of its history, which has the arguments of the build.
const OF_IMAGE: &[&str] = &[
    "/Config/Cmd",
    "/Config/Entrypoint",
    "/Config/Env",
    "/Config/Healthcheck/Test",
    "/ContainerConfig",
    "/CreatedBy",
];
/// The options of a network file system have its password.
const OF_VOLUME: &[&str] = &["/Options"];

/// Whether a client may run commands in the containers of an owner.
pub(crate) type MayEnter = Box<dyn Fn(&Owner) -> bool + Send>;

/// What one client may see.
pub struct Redactor {
    pub may_enter: MayEnter,
    /// It can download them anyway.
    pub sees_images: bool,
}

type Edit = fn(&Redactor, &mut Value);

fn blank(object: &mut Value, pointers: &[&str]) {
    for pointer in pointers {
        match object.pointer_mut(pointer) {
            Some(Value::Array(items)) => items.clear(),
            Some(Value::Object(entries)) => entries.clear(),
            Some(Value::String(text)) => text.clear(),
            _ => {}
        }
    }
}

fn items<'a>(object: &'a mut Value, pointer: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten()
}

impl Redactor {
    fn hides(&self, object: &Value) -> bool {
        let labels =
            ["/Labels", "/Config/Labels", "/Actor/Attributes"].iter().find_map(|it| object.pointer(it));
        let labels: BTreeMap<String, String> =
            labels.and_then(|it| serde_json::from_value(it.clone()).ok()).unwrap_or_default();
        !(self.may_enter)(&Owner::of_labels(|name| labels.get(name)).unwrap_or_default())
    }

    fn owned(&self, object: &mut Value, pointers: &[&str]) {
        if self.hides(object) {
            blank(object, pointers);
        }
    }

    /// Actions such as `exec_start: psql --password x` end after their first word.
    fn event(&self, event: &mut Value) {
        if !self.hides(event) {
            return;
        }
        blank(event, &["/Actor/Attributes/dev.longshore.hooks"]);
        for key in ["Action", "status"] {
            if let Some(Value::String(action)) = event.get_mut(key)
                && action.starts_with("exec_")
            {
                action.truncate(action.find(':').unwrap_or(action.len()));
            }
        }
    }

    /// API 1.52 has moved each list.
    fn disk_usage(&self, usage: &mut Value) {
        for (lists, pointers) in [
            (["/Containers", "/ContainerUsage/Items"], OF_CONTAINER),
            (["/Volumes", "/VolumeUsage/Items"], OF_VOLUME),
            (["/BuildCache", "/BuildCacheUsage/Items"], &["/Description"]),
        ] {
            lists.iter().for_each(|list| items(usage, list).for_each(|it| self.owned(it, pointers)));
        }
    }

    fn edit_for(&self, route: &Route) -> Option<Edit> {
        Some(match route.path {
            _ if route.method != "GET" && route.path != "/volumes/create" => return None,
            "/containers/json" => |this, all| items(all, "").for_each(|it| this.owned(it, OF_CONTAINER)),
            "/containers/{container}/json" => |this, it| this.owned(it, OF_CONTAINER),
            "/exec/{exec}/json" => {
                |_, it| blank(it, &["/ProcessConfig/arguments", "/ProcessConfig/entrypoint"])
            }
            "/volumes" | "/system/df" => Self::disk_usage,
            "/volumes/{volume}" | "/volumes/create" => |this, it| this.owned(it, OF_VOLUME),
            "/events" => Self::event,
            _ if self.sees_images => return None,
            "/images/{image}/json" => |_, it| blank(it, OF_IMAGE),
            "/images/{image}/history" => |_, all| items(all, "").for_each(|it| blank(it, OF_IMAGE)),
            _ => return None,
        })
    }

    /// The engine ends each JSON value with a line break. What cannot be read ends the reply.
    pub fn apply(self, route: &Route, reply: Response<Pieces>) -> Response<Pieces> {
        let Some(edit) = self.edit_for(route).filter(|_| reply.status().is_success()) else { return reply };
        let ((mut head, body), mut pending) = (reply.into_parts(), Vec::new());
        head.headers.remove(CONTENT_LENGTH);
        let end = futures_util::stream::iter([Ok(Bytes::from_static(b"\n"))]);
        let pieces = body.into_data_stream().chain(end).map(move |piece: Result<Bytes, BoxError>| {
            let mut passed = Vec::new();
            for part in piece?.split_inclusive(|byte| *byte == b'\n') {
                pending.extend_from_slice(part);
                if pending.len() > LINE_BYTES_MAX {
                    return Err("the engine's reply is too long to be checked".into());
                }
                if part.ends_with(b"\n") {
                    self.pass(&std::mem::take(&mut pending), edit, &mut passed)?;
                }
            }
            Ok(Frame::data(Bytes::from(passed)))
        });
        Response::from_parts(head, StreamBody::new(pieces).boxed_unsync())
    }

    fn pass(&self, line: &[u8], edit: Edit, out: &mut Vec<u8>) -> serde_json::Result<()> {
        // In `application/json-seq`, a record separator comes first.
        let (separator, text) = line.split_at(line.starts_with(b"\x1e").into());
        if !text.trim_ascii().is_empty() {
            let mut value = serde_json::from_slice(text)?;
            edit(self, &mut value);
            out.extend([separator, &serde_json::to_vec(&value)?, b"\n"].concat());
        }
        Ok(())
    }
}
