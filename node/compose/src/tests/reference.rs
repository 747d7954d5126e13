//! Writes the reference page and the JSON schema of `x-longshore`, and compares them with `docs/`.

use std::path::Path;

use serde_json::{Map, Value, json};

use crate::extension;
use crate::schema::FILE;
use crate::shape::{Shape, Table};

const HEAD: &str = "\
# The keys of `x-longshore`

<!-- Generated from node/compose/src/extension.rs: see CONTRIBUTING.md. -->

Docker Compose ignores these keys, so the file still works there. Longshore refuses a key that it does not know.
[Backups and failover](../guides/backups.md#in-the-compose-file) says how the file and `project set` work together.

For completion in an editor with the YAML language server, copy [the JSON schema](x-longshore.schema.json) beside the
file, and begin the file with this line:

```yaml
# yaml-language-server: $schema=x-longshore.schema.json
```
";

const PLACES: [(&str, Table); 6] = [
    ("At the top level", extension::PROJECT),
    ("At a service", extension::SERVICE),
    ("At a service's mount", extension::MOUNT),
    ("At a service's port", extension::PORT),
    ("At a service's secret", extension::SECRET),
    ("At a top-level volume", extension::VOLUME),
];

fn add_rows(page: &mut String, path: &str, shape: Shape) {
    match shape {
        Shape::About(about, inner) => {
            page.push_str(&format!("| `{path}` | {about} |\n"));
            add_rows(page, path, *inner);
        }
        Shape::Keys(table) => {
            for (key, shape) in table {
                assert!(matches!(shape, Shape::About(..)), "{path}.{key} has no description");
                add_rows(page, format!("{path}.{key}").trim_start_matches('.'), *shape);
            }
        }
        Shape::List(inner) => add_rows(page, &format!("{path}[]"), *inner),
        Shape::TextOr(inner) | Shape::Short(_, inner) | Shape::Whole(inner) => add_rows(page, path, *inner),
        _ => {}
    }
}

fn page() -> String {
    let mut page = HEAD.to_owned();
    for (place, table) in PLACES {
        page.push_str(&format!("\n## {place}\n\n| Key | Meaning |\n|---|---|\n"));
        add_rows(&mut page, "", Shape::Keys(table));
    }
    page
}

fn scalar() -> Value {
    json!({"type": ["string", "number", "boolean", "null"]})
}

/// All that the parser accepts inside `x-longshore`.
fn schema_of(shape: Shape) -> Value {
    let list = |inner: Value| json!({"type": "array", "items": inner});
    let named = |inner: Value| json!({"type": "object", "additionalProperties": inner});
    match shape {
        Shape::About(about, inner) => {
            let mut schema = schema_of(*inner);
            schema["description"] = about.into();
            schema
        }
        Shape::Text => scalar(),
        Shape::Keys(table) => {
            let keys =
                Map::from_iter(table.iter().map(|(key, shape)| ((*key).to_owned(), schema_of(*shape))));
            json!({"type": "object", "properties": keys, "patternProperties": {"^x-": {}}, "additionalProperties": false})
        }
        Shape::List(inner) => list(schema_of(*inner)),
        Shape::OneOrList(inner) => json!({"anyOf": [scalar(), list(schema_of(*inner))]}),
        Shape::Named(inner) => named(schema_of(*inner)),
        Shape::Pairs => json!({"anyOf": [named(scalar()), list(scalar())]}),
        Shape::TextOr(inner) | Shape::Short(_, inner) => json!({"anyOf": [scalar(), schema_of(*inner)]}),
        Shape::Whole(inner) => schema_of(*inner),
        _ => panic!("`x-longshore` has a shape without a JSON schema"),
    }
}

/// The ways from a part of Compose's format to an `x-longshore`. They forbid nothing else.
fn ways_in(shape: Shape) -> Option<Value> {
    match shape {
        Shape::Keys(table) => {
            let way = |(key, shape): &(&str, Shape)| {
                let schema = if *key == "x-longshore" { schema_of(*shape) } else { ways_in(*shape)? };
                Some(((*key).to_owned(), schema))
            };
            let keys = Map::from_iter(table.iter().filter_map(way));
            (!keys.is_empty()).then(|| json!({"properties": keys}))
        }
        Shape::Named(inner) => Some(json!({"additionalProperties": ways_in(*inner)?})),
        Shape::List(inner) => Some(json!({"items": ways_in(*inner)?})),
        Shape::TextOr(inner) | Shape::Short(_, inner) => ways_in(*inner),
        _ => None,
    }
}

fn schema() -> String {
    let mut schema = ways_in(FILE).unwrap();
    // Jobs have the keys of services.
    schema["properties"]["jobs"] = json!({"$ref": "#/properties/services"});
    schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
    schema["title"] = "The keys of x-longshore in a compose file".into();
    schema.sort_all_objects();
    serde_json::to_string_pretty(&schema).unwrap() + "\n"
}

#[test]
fn reference_of_the_extension_matches_the_parser() {
    for (name, text) in [("x-longshore.md", page()), ("x-longshore.schema.json", schema())] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference").join(name);
        if std::env::var_os("LONGSHORE_RECORD").is_some() {
            std::fs::write(&path, &text).unwrap();
        }
        let written = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            written == text,
            "docs/reference/{name} is outdated; run this test with LONGSHORE_RECORD=1 to write it"
        );
    }
}
