//! Leaves the owner's label out of what the engine says about networks and volumes.
//!
//! docker-compose 1.29 compares their labels with its own file, and warns about others. Containers
//! keep the label: no client compares those.
//!
//! The engine's JSON has no spaces, and escapes quotes in texts. So the label is found as text,
//! also across pieces, and a long list needs no memory.

use bytes::Bytes;
use futures_util::StreamExt;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::Response;
use hyper::body::Frame;
use hyper::header::CONTENT_LENGTH;

use super::link::Pieces;
use super::lookup::OWNER_LABEL;
use super::routes::Route;

/// Where the filter is in the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Text,
    /// After this many bytes of the label, counted from the character before it.
    Label(usize),
    /// In the value of the label. `first`: the label was the first one of its object.
    Value {
        first: bool,
        is_escaped: bool,
    },
    /// After the value of a first label.
    End,
}

/// Removes the owner's label from one reply of the engine.
#[derive(Debug)]
pub(super) struct LabelFilter {
    /// `"NAME":"`, as it begins in the engine's JSON.
    label: Vec<u8>,
    place: Place,
    /// The character before a possible label.
    before: u8,
}

/// Whether replies to such requests have the labels of networks or volumes.
fn has_hidden_label(route: &Route) -> bool {
    let paths = ["/networks", "/networks/{network}", "/volumes", "/volumes/{volume}", "/system/df"];
    route.method == "GET" && paths.contains(&route.path)
        || (route.method, route.path) == ("POST", "/volumes/create")
}

/// The reply without the label.
pub fn hide_label(route: &Route, mut reply: Response<Pieces>) -> Response<Pieces> {
    if !reply.status().is_success() || !has_hidden_label(route) {
        return reply;
    }
    reply.headers_mut().remove(CONTENT_LENGTH);
    reply.map(without_label)
}

fn without_label(body: Pieces) -> Pieces {
    let mut filter = LabelFilter::new();
    // The last piece can end in what could have become the label.
    let pieces = BodyStream::new(body).map(Some).chain(futures_util::stream::once(async { None }));
    let pieces = pieces.map(move |piece| match piece {
        Some(frame) => match frame?.into_data() {
            Ok(data) => Ok(Frame::data(filter.pass(&data))),
            Err(frame) => Ok(frame),
        },
        None => Ok(Frame::data(filter.finish())),
    });
    StreamBody::new(pieces).boxed_unsync()
}

impl LabelFilter {
    fn new() -> Self {
        Self { label: format!("\"{OWNER_LABEL}\":\"").into_bytes(), place: Place::Text, before: 0 }
    }

    /// Passes on a piece of the text, as far as it cannot belong to the label.
    fn pass(&mut self, piece: &[u8]) -> Bytes {
        let mut passed = Vec::with_capacity(piece.len());
        for &byte in piece {
            self.place = self.next(byte, &mut passed);
        }
        passed.into()
    }

    fn finish(&mut self) -> Bytes {
        let mut passed = Vec::new();
        self.release(&mut passed);
        passed.into()
    }

    /// Passes on what looked like the label, but is not.
    fn release(&mut self, passed: &mut Vec<u8>) {
        if let Place::Label(len) = std::mem::replace(&mut self.place, Place::Text) {
            passed.push(self.before);
            passed.extend_from_slice(&self.label[..len]);
        }
    }

    fn next(&mut self, byte: u8, passed: &mut Vec<u8>) -> Place {
        match self.place {
            Place::Label(len) if self.label[len] == byte => {
                if len + 1 < self.label.len() {
                    return Place::Label(len + 1);
                }
                let first = self.before == b'{';
                if first {
                    passed.push(self.before);
                }
                return Place::Value { first, is_escaped: false };
            }
            Place::Value { first, is_escaped } => {
                return match byte {
                    b'"' if !is_escaped && first => Place::End,
                    b'"' if !is_escaped => Place::Text,
                    _ => Place::Value { first, is_escaped: byte == b'\\' && !is_escaped },
                };
            }
            // The next label is then the first one.
            Place::End if byte == b',' => return Place::Text,
            Place::Label(_) => self.release(passed),
            Place::End | Place::Text => {}
        }
        if matches!(byte, b'{' | b',') {
            self.before = byte;
            return Place::Label(0);
        }
        passed.push(byte);
        Place::Text
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    /// Filters a text in pieces of this length.
    fn filtered(text: &str, len: usize) -> String {
        let mut filter = LabelFilter::new();
        let mut passed: Vec<u8> = text.as_bytes().chunks(len).flat_map(|piece| filter.pass(piece)).collect();
        passed.extend(filter.finish());
        String::from_utf8(passed).unwrap()
    }

    #[test]
    fn only_the_label_is_left_out() {
        for (text, expected) in [
            (r#"{"Labels":{"dev.longshore.actor":"alice"}}"#, r#"{"Labels":{}}"#),
            (r#"{"dev.longshore.actor":"a\\\"b\\","x":"y"}"#, r#"{"x":"y"}"#),
            (r#"{"a":"b","dev.longshore.actor":"alice","x":"y"}"#, r#"{"a":"b","x":"y"}"#),
            (r#"[{"a":"b","dev.longshore.actor":"alice"}]"#, r#"[{"a":"b"}]"#),
            (r#"{"dev.longshore.actors":"alice"},{"dev"#, r#"{"dev.longshore.actors":"alice"},{"dev"#),
            (r#"["{\"dev.longshore.actor\":\"alice\"}"]"#, r#"["{\"dev.longshore.actor\":\"alice\"}"]"#),
            (r#"{{,,"dev.longshore.actor":5"#, r#"{{,,"dev.longshore.actor":5"#),
        ] {
            for len in [1, 2, 7, 100] {
                assert_eq!(filtered(text, len), expected, "in pieces of {len}");
            }
        }
    }

    fn json_value() -> impl Strategy<Value = Value> {
        let text = "([{},:\"\\\\]|dev\\.longshore\\.actor|[a-z]){0,5}";
        let leaf = prop_oneof![text.prop_map(Value::from), any::<i64>().prop_map(Value::from)];
        let key = prop_oneof![Just("dev.longshore.actor".to_owned()), text.prop_map(String::from)];
        leaf.prop_recursive(4, 32, 4, move |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::btree_map(key.clone(), inner, 0..4).prop_map(|map| json!(map)),
            ]
        })
    }

    /// The same as a filter that understands JSON.
    fn remove(value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(remove),
            Value::Object(object) => {
                if object.get(OWNER_LABEL).is_some_and(Value::is_string) {
                    object.remove(OWNER_LABEL);
                }
                object.values_mut().for_each(remove);
            }
            _ => {}
        }
    }

    proptest! {
        #[test]
        fn text_stays_valid_json(mut value in json_value(), len in 1..40_usize) {
            let passed = filtered(&value.to_string(), len);
            remove(&mut value);
            prop_assert_eq!(passed, value.to_string());
        }
    }
}
