//! `longshore audit verify`: of the fleet's log, or of an export.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use longshore_model::audit::ExportChecker;

use crate::cli::args::Format;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, NONE};
use longshore_api::types::{AuditFaultView, AuditVerification};

/// Longest line of an export: more than the largest event takes.
const LINE_BYTES_MAX: u64 = 1 << 20;
/// Most faults of an export that are printed.
const FAULTS_MAX: usize = 100;

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Check this export instead of the fleet's log; `-` is standard input. Needs no node
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Table, conflicts_with = "file")]
    format: Format,
}

pub(super) async fn verify(cli: &mut CliContext<'_>, args: VerifyArgs) -> Result<(), CliError> {
    if let Some(file) = args.file {
        return verify_file(cli, &file);
    }
    let verified = tokio::select! {
        biased;
        () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
        verified = cli.client.verify_events() => verified?,
    };
    for unchecked in &verified.unchecked {
        cli.terminal.report(&format!("warning: not checked: {}\n", output::one_line(unchecked)));
    }
    cli.show(args.format, &verified, render)?;
    match verified.faults.len() {
        0 if verified.unconfirmed > 0 => Err(CliError::new(
            Exit::NoQuorum,
            format!(
                "{} of {} could not be verified: no majority of their replicas can be reached",
                verified.unconfirmed,
                output::count(verified.groups as usize, "group")
            ),
        )
        .hint("longshore node ls")),
        0 => Ok(()),
        faults => Err(CliError::new(
            Exit::Failed,
            format!("the audit log is damaged: {} found", output::count(faults, "fault")),
        )
        .hint(
            "damaged copies are in the folder audit/ of the node's state directory; if you delete one, the node \
             fetches it again from another node",
        )),
    }
}

fn render(verified: &AuditVerification, colour: bool) -> String {
    if verified.faults.is_empty() && verified.unconfirmed > 0 {
        return String::new();
    }
    if verified.faults.is_empty() {
        return format!(
            "{} are complete and unchanged\n",
            counted(verified.events, verified.groups as usize)
        );
    }
    let rows = verified.faults.iter().map(|AuditFaultView { group, node, what }| {
        vec![group.as_str().into(), node.as_deref().unwrap_or(NONE).into(), what.as_str().into()]
    });
    output::table(&["GROUP", "NODE", "FAULT"], rows.collect(), colour)
}

/// `812 events in 3 groups`.
fn counted(events: u64, groups: usize) -> String {
    let events = output::count(usize::try_from(events).unwrap_or(usize::MAX), "event");
    format!("{events} in {}", output::count(groups, "group"))
}

fn verify_file(cli: &mut CliContext<'_>, path: &Path) -> Result<(), CliError> {
    let unreadable = |error: std::io::Error| {
        CliError::new(Exit::Failed, format!("cannot read {}: {error}", path.display()))
    };
    let (faults, verified) = match path.to_str() {
        Some("-") => check(&mut cli.terminal.stdin),
        _ => File::open(path).and_then(check),
    }
    .map_err(unreadable)?;
    for fault in faults.iter().take(FAULTS_MAX) {
        cli.print(&format!("{}\n", output::one_line(fault)))?;
    }
    match (faults.len(), verified) {
        (0, Some((events, groups))) => {
            cli.print(&format!("{} are complete and unchanged\n", counted(events, groups)))
        }
        (faults, _) => {
            let message = format!("the export is damaged: {} found", output::count(faults, "fault"));
            Err(CliError::new(Exit::Failed, message))
        }
    }
}

/// The faults, and the numbers of events and groups if the export is complete.
type Checked = (Vec<String>, Option<(u64, usize)>);

fn check(export: impl Read) -> std::io::Result<Checked> {
    let mut lines = BufReader::new(export);
    let (mut checker, mut faults, mut line) = (ExportChecker::default(), Vec::new(), Vec::new());
    let mut is_empty = true;
    loop {
        line.clear();
        if (&mut lines).take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
            break;
        }
        // Editors add a byte order mark and other line ends, which are not part of the export.
        let text = String::from_utf8_lossy(&line);
        let text = text.trim_end_matches(['\n', '\r']).trim_start_matches('\u{feff}');
        if line.contains(&0) || line.starts_with(&[0xff, 0xfe]) || line.starts_with(&[0xfe, 0xff]) {
            return Err(std::io::Error::other("it is UTF-16; save it as UTF-8"));
        }
        is_empty &= text.is_empty();
        if text.is_empty() {
            continue;
        }
        if let Err(fault) = checker.line(text) {
            faults.push(fault.to_string());
        }
    }
    if is_empty {
        return Err(std::io::Error::other("it is empty; `longshore audit export` writes such a file"));
    }
    Ok(match checker.finish() {
        Ok((heads, events)) => (faults, Some((events, heads.len()))),
        Err(fault) => {
            faults.push(fault.to_string());
            (faults, None)
        }
    })
}
