//! Reads a service's `secrets` and `configs`.

use std::path::Path;

use super::mounts::file_mode;
use crate::error::Result;
use crate::paths::clean;
use crate::project::Grant;
use crate::scalars::count;
use crate::scope::Scope;
use crate::tree::{Node, last_of_each};

/// A target that is not absolute is in `folder`.
pub(super) fn read(scope: &Scope<'_>, service: &Node, section: &str, folder: &str) -> Result<Vec<Grant>> {
    let mut grants = Vec::new();
    for node in service.list(section) {
        let source = node.required("source")?;
        let target = Path::new(folder).join(node.given("target").unwrap_or(source).text());
        let variable = node.given("x-longshore.env");
        if let Some(name) = variable.filter(|name| name.text().contains(['=', ' '])) {
            return Err(name.error("this is not a variable's name; write one such as DB_PASSWORD"));
        }
        let grant = Grant {
            source: scope.defined(section, source.text(), source)?,
            target: clean(&target).to_string_lossy().into_owned(),
            uid: node.parsed("uid", count)?,
            gid: node.parsed("gid", count)?,
            mode: node.get("mode").map(|mode| file_mode(scope.context, mode)).transpose()?,
            variable: variable.map(|name| name.text().to_owned()),
        };
        let is_file = scope.definition(section, &grant.source).is_some_and(|it| it.given("file").is_some());
        let has_owner = grant.uid.or(grant.gid).is_some();
        if is_file && section == "configs" && (has_owner || grant.mode.is_some()) {
            node.note(scope.context, "as in Compose, a config from a file has that file's owner and mode");
        }
        let is_closed = !is_file && !has_owner && grant.mode.is_some_and(|mode| mode & 0o004 == 0);
        let is_root = |user: &Node| matches!(user.text().split(':').next(), Some("0" | "root"));
        if is_closed && !service.given("user").is_none_or(is_root) {
            let name = source.shown();
            node.note(scope.context, format!("as in Compose, only root can read {name}; give it a `uid`"));
        }
        grants.push((grant.target.clone(), grant));
    }
    Ok(last_of_each(grants))
}
