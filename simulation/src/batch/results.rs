//! The results file of a sweep. Each seed appends a line of JSON when it ends, so the next sweep
//! can continue.
//!
//! Invariant: existing results are never changed. Only an incomplete last line of an aborted sweep
//! is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Seek, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::child::ChildOutcome;
use crate::observation::Violation;
use crate::observation::exemptions::Excused;
use crate::result::Verdict;

/// The stored result of a seed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub seed: u64,
    /// All other options of the run, as arguments of `run`.
    pub what: String,
    pub version: String,
    pub build: String,
    pub verdict: Verdict,
    pub trace: String,
    pub events: u64,
    pub elections: u64,
    pub faults: BTreeMap<String, u64>,
    /// Number of all client calls.
    pub calls: u64,
    pub undecided: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excused: Vec<Excused>,
    pub virtual_ms: u64,
    pub cpu_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub violation: Option<Violation>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub harness_error: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capsule: Option<PathBuf>,
}

impl Record {
    pub fn new(seed: u64, what: &str, version: &str, build: &str, ran: &ChildOutcome) -> Self {
        let mut record = Self {
            seed,
            what: what.to_owned(),
            version: version.to_owned(),
            build: build.to_owned(),
            verdict: ran.verdict(),
            trace: String::new(),
            events: 0,
            elections: 0,
            faults: BTreeMap::new(),
            calls: 0,
            undecided: 0,
            excused: Vec::new(),
            virtual_ms: 0,
            cpu_ms: 0,
            violation: None,
            harness_error: None,
            capsule: None,
        };
        match ran {
            ChildOutcome::Broken(what) => record.harness_error = Some(what.clone()),
            ChildOutcome::Reported(report) => {
                let result = &report.result;
                record.trace = result.trace.hash.clone();
                record.events = result.trace.events;
                record.elections = result.elections;
                record.faults = result.faults.clone();
                record.calls = result.calls.values().flat_map(BTreeMap::values).sum();
                record.excused = result.excused.clone();
                record.undecided = result.undecided();
                (record.virtual_ms, record.cpu_ms) = (result.virtual_ms, result.cpu_ms);
                record.violation = result.violation.clone();
                record.harness_error = result.harness_error.clone();
            }
        }
        record
    }

    fn key(&self) -> (u64, &str) {
        (self.seed, &self.what)
    }
}

/// An open results file.
#[derive(Debug)]
pub struct Results {
    file: File,
    /// Results of the current version and build.
    records: Vec<Record>,
    seen: BTreeSet<(u64, String)>,
}

/// Why a results file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ResultsError {
    #[error("cannot write results to {path}: {source}", path = .path.display())]
    Unwritable { path: PathBuf, source: io::Error },
    #[error("{path}, line {line}: not a result of a sweep: {why}", path = .path.display())]
    NotResults { path: PathBuf, line: usize, why: String },
}

impl Results {
    /// Opens or creates a results file. Ignores results of other versions and builds, but keeps
    /// them.
    ///
    /// # Errors
    /// If the file cannot be read or written, or contains anything else.
    pub fn open(path: &Path, version: &str, build: &str) -> Result<Self, ResultsError> {
        let unwritable = |source| ResultsError::Unwritable { path: path.to_owned(), source };
        let file = OpenOptions::new().read(true).append(true).create(true).open(path).map_err(unwritable)?;
        let mut reader = BufReader::new(file);
        let (mut records, mut whole_bytes) = (Vec::new(), 0);
        let mut text = String::new();
        for line in 1.. {
            text.clear();
            let bytes = reader.read_line(&mut text).map_err(unwritable)?;
            if !text.ends_with('\n') {
                break;
            }
            whole_bytes += bytes as u64;
            let wrong = |why: serde_json::Error| ResultsError::NotResults {
                path: path.to_owned(),
                line,
                why: why.to_string(),
            };
            let origin: Origin = serde_json::from_str(&text).map_err(wrong)?;
            if (origin.version.as_str(), origin.build.as_str()) == (version, build) {
                records.push(serde_json::from_str(&text).map_err(wrong)?);
            }
        }
        let mut file = reader.into_inner();
        file.set_len(whole_bytes).and_then(|()| file.seek(io::SeekFrom::End(0))).map_err(unwritable)?;
        let seen = records.iter().map(|record: &Record| (record.seed, record.what.clone())).collect();
        Ok(Self { file, records, seen })
    }

    /// Whether there is a result for this seed and these options.
    pub fn has(&self, seed: u64, what: &str) -> bool {
        self.seen.contains(&(seed, what.to_owned()))
    }

    /// # Errors
    /// If the file cannot be written.
    pub fn append(&mut self, record: Record) -> io::Result<()> {
        let mut line = serde_json::to_vec(&record).expect("a record encodes as JSON");
        line.push(b'\n');
        self.file.write_all(&line)?;
        let (seed, what) = record.key();
        self.seen.insert((seed, what.to_owned()));
        self.records.push(record);
        Ok(())
    }

    pub fn records(&self) -> &[Record] {
        &self.records
    }
}

/// The fields that results of all versions have.
#[derive(Deserialize)]
struct Origin {
    version: String,
    build: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(seed: u64) -> Record {
        Record::new(seed, "--profile swarm", "1", "b", &ChildOutcome::Broken("no".into()))
    }

    #[test]
    fn results_are_kept_and_an_incomplete_line_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("results.jsonl");
        let mut results = Results::open(&path, "1", "b").unwrap();
        results.append(record(1)).unwrap();
        results.append(record(2)).unwrap();
        drop(results);
        // The sweep was aborted while writing.
        let mut file = OpenOptions::new().append(true).open(&path).unwrap();
        file.write_all(b"{\"seed\":3,\"wha").unwrap();
        let mut results = Results::open(&path, "1", "b").unwrap();
        assert_eq!(results.records(), [record(1), record(2)]);
        assert!(results.has(2, "--profile swarm") && !results.has(3, "--profile swarm"));
        assert!(!results.has(2, "--profile calm"));
        results.append(record(3)).unwrap();
        drop(results);
        let results = Results::open(&path, "1", "b").unwrap();
        assert_eq!(results.records().len(), 3);
        // Results of other builds are ignored, but not lost.
        let mut other = Results::open(&path, "1", "c").unwrap();
        assert_eq!(other.records(), []);
        other.append(Record { build: "c".into(), ..record(1) }).unwrap();
        assert_eq!(Results::open(&path, "1", "b").unwrap().records().len(), 3);
        assert_eq!(Results::open(&path, "1", "c").unwrap().records().len(), 1);
    }

    #[test]
    fn files_without_results_are_not_changed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notes.txt");
        let text = "{\"version\":\"1\",\"build\":\"x\"}\nbuy milk\n";
        std::fs::write(&path, text).unwrap();
        let error = Results::open(&path, "1", "b").unwrap_err().to_string();
        assert!(error.contains("notes.txt, line 2: not a result of a sweep"), "{error}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
        let error = Results::open(&dir.path().join("no/such"), "1", "b").unwrap_err().to_string();
        assert!(error.starts_with("cannot write results to /"), "{error}");
    }
}
