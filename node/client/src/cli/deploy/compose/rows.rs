//! Prints lists in the formats of Docker: a table, JSON, or a template such as `{{.Name}}`.

use serde_json::Value;

use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, Text, printable};

const TEMPLATE_HINT: &str = "write table, json, or fields such as '{{.Name}} {{.Status}}'";

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), printable)
}

/// Prints `rows`, which are JSON objects, in the `format` of Docker's `--format`. `columns`: the
/// fields of the usual table.
pub(super) fn render(
    format: &str,
    columns: &[&str],
    rows: &[Value],
    colour: bool,
) -> Result<String, CliError> {
    let format = format.replace("\\t", "\t").replace("\\n", "\n");
    match format.as_str() {
        "json" => Ok(rows.iter().map(|row| format!("{row}\n")).collect()),
        "table" | "pretty" => {
            let templates = Vec::from_iter(columns.iter().map(|field| ["{{.", *field, "}}"].concat()));
            table(&templates, rows, colour)
        }
        other if let Some(templates) = other.strip_prefix("table ") => {
            table(&Vec::from_iter(templates.split('\t').map(str::to_owned)), rows, colour)
        }
        template => rows.iter().map(|row| Ok(fill(template, row)? + "\n")).collect(),
    }
}

/// A table with a column for each template. `{{.Name}}` gets the heading `NAME`.
fn table(templates: &[String], rows: &[Value], colour: bool) -> Result<String, CliError> {
    let heading = |template: &String| template.replace(['{', '}', '.'], "").trim().to_uppercase();
    let head = Vec::from_iter(templates.iter().map(heading));

    let mut lines = Vec::new();
    for row in rows {
        let cells: Result<Vec<Text>, CliError> =
            templates.iter().map(|template| fill(template, row).map(Text::from)).collect();
        lines.push(cells?);
    }
    Ok(output::table(&Vec::from_iter(head.iter().map(String::as_str)), lines, colour))
}

/// Fills a template with the fields of a row. Of Go's templates, this knows `{{.Field}}` and
/// `{{json .}}`.
fn fill(mut template: &str, row: &Value) -> Result<String, CliError> {
    let unknown = |action: &str| {
        CliError::new(Exit::Usage, format!("--format cannot print {action:?}")).hint(TEMPLATE_HINT)
    };
    let mut text = String::new();
    while let Some((before, rest)) = template.split_once("{{") {
        let (action, after) = rest.split_once("}}").ok_or_else(|| unknown(rest))?;
        let value = match action.trim() {
            "json ." => Some(row),
            field => field.strip_prefix('.').and_then(|name| row.get(name)),
        };
        text += before;
        text += &text_of(value.ok_or_else(|| unknown(action))?);
        template = after;
    }
    Ok(text + template)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn printed(format: &str) -> Result<String, CliError> {
        render(format, &["Name"], &[json!({"Name": "web\u{1b}", "ExitCode": 3})], false)
    }

    #[test]
    fn rows_have_the_formats_of_docker() {
        for (format, expected) in [
            ("table", "NAME\nweb\n"),
            ("{{ .ExitCode }}: {{.Name}}!", "3: web !\n"),
            ("table {{.ExitCode}}\\t{{.Name}}", "EXITCODE   NAME\n3          web\n"),
        ] {
            assert_eq!(printed(format).unwrap(), expected);
        }
        assert_eq!(printed("{{json .}}"), printed("json"));
        assert!(
            printed("{{.Size}}").is_err() && printed("{{range .Name}}").is_err() && printed("{{").is_err()
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 256, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn no_template_lets_a_value_steer_the_terminal(format in "(table |\\{\\{|\\}\\}|\\.Name|json \\.|\t|é){0,8}") {
            prop_assert!(!printed(&format).unwrap_or_default().contains('\u{1b}'), "an escape came through");
        }
    }
}
