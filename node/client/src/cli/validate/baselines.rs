//! `longshore validate compare` and `baseline`.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};

use super::render;
use crate::cli::args::FormatArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, Text};
use longshore_api::config::text::decode;
use longshore_api::types::KeyScanQuery;
use longshore_api::validation::baseline::{self, Measurement, NAMESPACE, RESULTS};
use longshore_api::validation::{self, REPORT_SCHEMA, State};

const EXPORT_SCHEMA: &str = "longshore.baselines/1";
/// A report of the full profile on 16 nodes has some 100 KB.
const FILE_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, Args)]
pub(super) struct CompareArgs {
    /// A report in JSON
    report: PathBuf,
    #[command(flatten)]
    output: FormatArgs,
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct BaselineArgs {
    #[command(subcommand)]
    command: Option<BaselineCommand>,
    #[command(flatten)]
    output: FormatArgs,
}

#[derive(Debug, Subcommand)]
enum BaselineCommand {
    /// Replace the baselines of their kinds by these reports or exports
    #[command(after_help = "\
Examples:
  longshore validate baseline set report.json
  longshore validate baseline set baselines.json")]
    Set {
        /// Reports in JSON, or exports
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Print all baselines as JSON
    #[command(after_help = "\
Examples:
  longshore validate baseline export > baselines.json")]
    Export,
}

/// An export, or the part of a report that matters here.
#[derive(Debug, Serialize, Deserialize)]
struct Document {
    schema: String,
    #[serde(default, skip_serializing)]
    baseline: Option<Measurement>,
    #[serde(default)]
    results: Vec<Measurement>,
}

fn parse(bytes: &[u8]) -> Result<Vec<Measurement>, String> {
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("it has more than {}, the limit", output::bytes(FILE_BYTES_MAX)));
    }
    let text = decode(bytes).map_err(|error| error.to_string())?;
    let Document { schema, baseline, mut results } =
        serde_json::from_str(text).map_err(|error| format!("it is not the JSON of a validation: {error}"))?;
    if ![REPORT_SCHEMA, EXPORT_SCHEMA].contains(&schema.as_str()) {
        return Err(format!(
            "its schema is {:?}, and this version reads {REPORT_SCHEMA}",
            output::one_line(&schema)
        ));
    }
    results.extend(baseline);
    let are_times = |rounds: &Vec<f64>| !rounds.is_empty() && rounds.iter().all(|ms| (0.0..1e9).contains(ms));
    match results.iter().all(|it| !it.rounds.is_empty() && it.rounds.values().all(are_times)) {
        true if results.is_empty() => Err("it has no result of a baseline phase".to_owned()),
        true => Ok(results),
        false => Err("its rounds are missing, or are not times".to_owned()),
    }
}

/// At least one result.
fn read(path: &Path) -> Result<Vec<Measurement>, CliError> {
    let mut bytes = Vec::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.map_err(|error| error.to_string()).and_then(|_| parse(&bytes)).map_err(|why| {
        CliError::new(Exit::Usage, format!("cannot use {}: {why}", path.display()))
            .hint("`longshore validate --report report.json` writes a report")
    })
}

pub(super) async fn compare(cli: &mut CliContext<'_>, args: CompareArgs) -> Result<(), CliError> {
    let new = read(&args.report)?.pop().expect("a file has a result");
    let earlier = baseline::read(&cli.client, &new.kind).await?;
    let measures = validation::compare(&new, &earlier);
    cli.show(args.output.format, &measures, |measures, colour| render::measures(measures, colour))?;
    match measures.iter().map(|it| it.state).collect::<Vec<_>>() {
        _ if earlier.len() < RESULTS => {
            let message = format!(
                "the baseline of this kind has {} of the {RESULTS} results that a verdict needs",
                earlier.len()
            );
            Err(CliError::new(Exit::Partial, message)
                .hint("each validation of that profile adds one; `--phase baseline` takes a minute"))
        }
        states if states.contains(&State::Failed) => Err(CliError::quiet(Exit::Failed)),
        states if states.contains(&State::Unknown) => Err(CliError::quiet(Exit::Partial)),
        _ => Ok(()),
    }
}

async fn all(cli: &CliContext<'_>) -> Result<Vec<Measurement>, CliError> {
    let (mut results, mut query) = (Vec::new(), KeyScanQuery { values: true, ..KeyScanQuery::default() });
    loop {
        let page = cli.client.scan_keys(NAMESPACE, &query).await?;
        let values = page.entries.iter().filter_map(|entry| entry.value.as_ref()?.bytes());
        results.extend(values.flat_map(|value| baseline::decode(&value)));
        query.after = page.next.and_then(|next| next.bytes());
        if query.after.is_none() {
            return Ok(results);
        }
    }
}

fn by_kind(mut results: Vec<Measurement>) -> BTreeMap<String, Vec<Measurement>> {
    let mut kinds: BTreeMap<_, Vec<_>> = BTreeMap::new();
    results.sort_by_key(|result| result.at_ms);
    results.into_iter().for_each(|result| kinds.entry(result.kind.clone()).or_default().push(result));
    kinds
}

fn list(kinds: &BTreeMap<String, Vec<Measurement>>, colour: bool) -> String {
    let row = |results: &Vec<Measurement>| -> Option<Vec<Text>> {
        let (last, count) = (results.last()?, format!("{} of {RESULTS}", results.len()));
        // A time from a file can be beyond what has a date.
        let time = output::time(last.at_ms.min(u64::from(u32::MAX) * 1_000));
        Some(vec![last.kind.as_str().into(), count.into(), time.into(), last.description.as_str().into()])
    };
    output::table(
        &["KIND", "RESULTS", "LAST", "DESCRIPTION"],
        kinds.values().filter_map(row).collect(),
        colour,
    )
}

pub(super) async fn baseline(cli: &mut CliContext<'_>, args: BaselineArgs) -> Result<(), CliError> {
    if let Some(BaselineCommand::Set { files }) = &args.command {
        let results = files.iter().map(|path| read(path)).collect::<Result<Vec<_>, _>>()?;
        for (kind, results) in by_kind(results.concat()) {
            baseline::write(&cli.client, &kind, &results).await?;
        }
    }
    let results = all(cli).await?;
    match args.command {
        Some(BaselineCommand::Export) => {
            cli.print(&output::json(&Document { schema: EXPORT_SCHEMA.to_owned(), baseline: None, results }))
        }
        _ => cli.show(args.output.format, &by_kind(results), list),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const REPORT: &str = r#"{"schema": "longshore.validation/1", "score": 100,
        "baseline": {"kind": "a", "description": "", "at_ms": 1, "rounds": {"commit": [1.5, 2]}}}"#;

    #[test]
    fn reports_are_read_as_editors_save_them_or_refused_with_the_cause() {
        let clean = parse(REPORT.as_bytes()).unwrap();
        assert_eq!(parse(format!("\u{feff}{}", REPORT.replace('\n', "\r\n")).as_bytes()), Ok(clean));
        let utf16: Vec<u8> = REPORT.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bytes, why) in [
            (utf16, "UTF-16"),
            (b"<!DOCTYPE html>".to_vec(), "not the JSON"),
            (REPORT.replace("/1", "/2").into_bytes(), "its schema"),
            (REPORT.replace("1.5", "-1").into_bytes(), "not times"),
            (REPORT.replace("\"baseline\"", "\"other\"").into_bytes(), "no result"),
        ] {
            assert!(parse(&bytes).unwrap_err().contains(why), "{why}");
        }
    }

    proptest! {
        #[test]
        fn damaged_reports_cause_no_panic(at in 0..REPORT.len(), byte: u8) {
            let mut bytes = REPORT.as_bytes().to_vec();
            bytes[at] = byte;
            for result in parse(&bytes).unwrap_or_default() {
                prop_assert_eq!(validation::compare(&result, &vec![result.clone(); RESULTS]).len(), result.rounds.len());
            }
        }
    }
}
