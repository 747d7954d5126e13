//! Puts the `jobs` of a file among its services, so that they merge, extend and are read alike.

use crate::error::Result;
use crate::tree::{Node, Value};

/// Whether the definition of a service has come from `jobs`.
pub(crate) fn is_job(node: &Node) -> bool {
    node.path.starts_with("jobs.")
}

/// For a normalized document.
pub(crate) fn move_to_services(document: &mut Node) -> Result<()> {
    let Some(section) = document.remove("jobs") else { return Ok(()) };
    let empty = Node { path: "services".into(), ..section.with(Value::Map(Default::default())) };
    let mut services = document.remove("services").filter(|it| !it.is_null()).unwrap_or(empty);
    if let (Value::Map(jobs), Value::Map(services)) = (section.value, &mut services.value) {
        for (name, job) in jobs {
            if services.contains_key(&name) {
                return Err(job.error("a service has the same name; change one"));
            }
            services.insert(name, job);
        }
    }
    if let Value::Map(sections) = &mut document.value {
        sections.insert("services".to_owned(), services);
    }
    Ok(())
}
