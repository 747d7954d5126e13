//! What the command line needs to read a target with only its URL and its key.

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::mpsc;

use super::error::CliError;
use super::restore::{RebuildSource, TargetSurvey};
use crate::types::{PointFile, TargetPointView};

/// The `writer` of each target of a rehearsal: "rehearse" in hex.
pub const REHEARSAL_WRITER: &str = "7265686561727365";

/// The person who runs a command.
pub trait Operator: Send {
    /// Shows a line of progress, or a warning.
    fn tell(&mut self, line: &str);

    /// Asks on a terminal. Scripts go on.
    ///
    /// # Errors
    /// If the answer is no.
    fn confirm(&mut self, _question: &str) -> Result<(), CliError> {
        Ok(())
    }

    /// Shows the reasons to doubt a choice of backups, and asks if there are any.
    ///
    /// # Errors
    /// If the answer is no.
    fn weigh(&mut self, doubts: &[String]) -> Result<(), CliError> {
        for doubt in doubts {
            self.tell(&format!("warning: {doubt}"));
        }
        if doubts.is_empty() { Ok(()) } else { self.confirm("Go on?") }
    }
}

/// Collects the lines, and agrees to everything.
impl Operator for Vec<String> {
    fn tell(&mut self, line: &str) {
        self.push(line.to_owned());
    }
}

/// All options of `longshore rebuild` that concern the target.
#[derive(Debug)]
pub struct RebuildRequest {
    pub source: RebuildSource,
    /// The new fleet never changes a target.
    pub is_rehearsal: bool,
}

/// What a rebuild has found in its target.
#[derive(Debug)]
pub struct RebuildSurvey {
    pub survey: TargetSurvey,
    /// A sentence for each project whose recovery point cannot be read whole.
    pub unreadable: Vec<String>,
}

/// What [`PointReader::write`] writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// `VOLUME:/PATH`: a file, or a folder as a tar.
    Path(String),
    /// A tar with a folder for each volume.
    Tar,
    /// For `point import` in the fleet that has taken the point.
    Export,
    /// For [`Client::adopt_point`](crate::client::Client::adopt_point). Nothing in it is encrypted.
    Portable,
}

/// Reads targets in this process. It never changes one.
#[async_trait]
pub trait TargetReader: Sync {
    /// The recovery points of one project or of all, oldest first.
    async fn list(
        &self,
        source: &RebuildSource,
        project: Option<String>,
        operator: &mut dyn Operator,
    ) -> Result<Vec<TargetPointView>, CliError>;

    /// The recovery point with this id, or the one that a rebuild would take of this project.
    async fn open(
        &self,
        source: &RebuildSource,
        name: &str,
        operator: &mut dyn Operator,
    ) -> Result<Box<dyn PointReader>, CliError>;
}

/// A recovery point in a target. A damaged file is named as `VOLUME:/PATH: why`.
#[async_trait]
pub trait PointReader: Send + Sync {
    fn view(&self) -> TargetPointView;

    /// If one of its volumes began anew: the id of the last point with the old data.
    fn last_before_new_beginning(&self) -> Option<String>;

    /// The entries of a folder, one file, or the volumes if `place` is empty.
    async fn files(&self, place: &str) -> Result<Vec<PointFile>, CliError>;

    /// The files at and below `place` whose packs the target lacks.
    async fn lost_files(&self, place: &str) -> Result<Vec<String>, CliError>;

    /// Returns the damaged files that a tar has left out. Other content fails instead.
    async fn write(&self, content: Content, output: mpsc::Sender<Bytes>) -> Result<Vec<String>, CliError>;
}
