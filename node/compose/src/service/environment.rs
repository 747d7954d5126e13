//! Reads a service's variables and labels, with those from files.

use crate::context::Context;
use crate::dotenv::EnvFile;
use crate::error::Result;
use crate::files::Reference;
use crate::place::Variables;
use crate::scalars::boolean;
use crate::tree::{Node, last_of_each};

/// A map in which a name without a value takes that of the variable, or is left out.
pub(super) fn resolved(context: &Context, node: &Node, key: &str) -> Result<Variables> {
    let mut variables = Variables::new();
    for (name, entry) in node.map(key) {
        let inherited = || entry.place.origin.variables.get(name).map(String::as_str);
        if let Some(value) = if entry.is_null() { inherited() } else { Some(entry.text()) } {
            context.spend(value.len(), &entry.place)?;
            variables.insert(name.clone(), value.to_owned());
        }
    }
    Ok(variables)
}

pub(super) fn variables(context: &Context, service: &Node) -> Result<Variables> {
    let (own, mut variables) = (resolved(context, service, "environment")?, Variables::new());
    let mut files = Vec::new();
    for entry in service.list("env_file") {
        let reference = Reference::named_by(entry.required("path")?)?;
        files.push((reference.path.clone(), (reference, entry)));
    }
    for (reference, entry) in last_of_each(files) {
        if entry.parsed("required", boolean)? == Some(false) && !reference.path.exists() {
            continue;
        }
        let (text, file) = reference.read(context)?;
        let env_file = EnvFile { context, file: &file, outer: &[&entry.place.origin.variables, &own] };
        match entry.given("format") {
            None => env_file.parse(&text, &mut variables)?,
            Some(format) if format.text() == "raw" => env_file.parse_raw(&text, &mut variables)?,
            Some(format) => return Err(format.invalid("is not a format; write `raw`, or remove the key")),
        }
    }
    // As in Compose, a name in `environment` hides the file's value even if it has none itself.
    for (name, _) in service.map("environment") {
        variables.remove(name);
    }
    variables.extend(own);
    Ok(variables)
}

pub(super) fn labels(context: &Context, service: &Node) -> Result<Variables> {
    let mut labels = Variables::new();
    for entry in service.list("label_file") {
        let (text, file) = Reference::named_by(entry)?.read(context)?;
        EnvFile { context, file: &file, outer: &[] }.parse(&text, &mut labels)?;
    }
    labels.extend(service.pairs("labels"));
    Ok(labels)
}
