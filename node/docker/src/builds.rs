//! Build requests, and the parser for the classic builder's output. Pure, except for the stream of
//! the context.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use futures_util::Stream;
use longshore_model::image::ImageReference;
use longshore_model::operations::{BuildArg, Builder};
use zeroize::Zeroizing;

use super::{Credentials, PullProgress, ReadCheck};

/// How much of the end of a failed step's output goes into the error.
const TAIL_BYTES_MAX: usize = 1_600;
/// Longest instruction shown; the rest is cut off.
const INSTRUCTION_CHARS_MAX: usize = 160;

/// A build context: a folder as a tar stream.
pub type ContextBytes = Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>;
/// Opens the tar stream from its start. An engine may need it more than once.
pub type ContextSource = Arc<dyn Fn() -> ContextBytes + Send + Sync>;

/// A secret that build steps can mount.
#[derive(Clone)]
pub struct Secret {
    /// The id that the Dockerfile uses.
    pub id: String,
    pub value: Zeroizing<Vec<u8>>,
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").field("id", &self.id).finish_non_exhaustive()
    }
}

/// A request to build an image.
#[derive(Debug, Clone, Default)]
pub struct BuildOrder {
    /// At least one.
    pub tags: Vec<ImageReference>,
    /// Path within the context.
    pub dockerfile: String,
    pub args: Vec<BuildArg>,
    pub target: Option<String>,
    pub no_cache: bool,
    pub pull: bool,
    /// For pulling base images.
    pub credentials: Vec<Credentials>,
    /// Such as `linux/arm64`. Default: the host's platform.
    pub platform: Option<String>,
    /// Default: the engine's default builder.
    pub builder: Option<Builder>,
    pub secrets: Vec<Secret>,
    /// Network of the build steps: `host` or `none`. Default: the engine's default network.
    pub network: Option<String>,
    /// Extra host entries for the build steps, as `NAME:ADDRESS`.
    pub hosts: Vec<String>,
    /// Labels of the image.
    pub labels: BTreeMap<String, String>,
    /// `None`: it may read any image.
    pub read_check: Option<ReadCheck>,
}

impl BuildOrder {
    /// The name that the engine gives by itself. A checked build gets its names after the checks.
    pub(super) fn early_name(&self) -> Option<&ImageReference> {
        if self.read_check.is_some() { None } else { self.tags.first() }
    }
}

/// A Dockerfile step that the engine has started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) number: u32,
    pub(super) total: u32,
    /// Such as `RUN make`.
    pub(super) instruction: String,
}

impl Step {
    pub(super) fn new(number: u32, total: u32, instruction: &str) -> Option<Self> {
        let instruction = instruction.chars().take(INSTRUCTION_CHARS_MAX).collect();
        (1..=total).contains(&number).then_some(Self { number, total, instruction })
    }

    /// Parses `Step 2/5 : RUN make`. Podman writes `STEP 2/5: RUN make`, and prefixes the stage if
    /// there are several: `[1/2] STEP 2/5: RUN make`.
    pub(super) fn parse(line: &str) -> Option<Self> {
        let (place, instruction) = Self::split(line)?;
        let (number, total) = place.split_once('/')?;
        Self::new(number.parse().ok()?, total.parse().ok()?, instruction)
    }

    /// The place of such a line, and its whole instruction.
    pub(super) fn split(line: &str) -> Option<(&str, &str)> {
        let line = line.trim();
        let podman =
            || line.strip_prefix('[').and_then(|line| line.split_once("] ")).map_or(line, |(_, l)| l);
        match line.strip_prefix("Step ") {
            Some(step) => step.split_once(" : "),
            None => podman().strip_prefix("STEP ")?.split_once(": "),
        }
    }

    /// The base image, if the step is a `FROM`.
    pub(super) fn base(&self) -> Option<&str> {
        let mut words = self.instruction.split_whitespace();
        let is_from = words.next().is_some_and(|word| word.eq_ignore_ascii_case("from"));
        words.find(|word| is_from && !word.starts_with("--"))
    }
}

/// The last part of a step's output.
#[derive(Debug, Default)]
pub(super) struct Tail(String);

impl Tail {
    pub(super) fn push(&mut self, text: &str) {
        self.0.push_str(text);
        let cut = self.0.len().saturating_sub(TAIL_BYTES_MAX);
        self.0.drain(..self.0.ceil_char_boundary(cut));
    }

    /// The text without control characters, for error messages.
    pub(super) fn shown(&self) -> String {
        let plain = |c: char| if c == '\n' || !c.is_control() { c } else { ' ' };
        self.0.trim().chars().map(plain).collect()
    }
}

/// Tracks a build from the text that the classic builder writes.
#[derive(Debug, Default)]
pub(super) struct BuildTracker {
    pub(super) step: Option<Step>,
    /// Id of the last image built. Each stage reports one; the last is the requested image.
    pub(super) image: Option<String>,
    tail: Tail,
}

impl BuildTracker {
    /// Records an image id that the engine reported.
    pub(super) fn observe_image(&mut self, id: String) {
        self.image = Some(id);
    }

    /// Processes a piece of text. Returns the progress, with steps counted as layers, when a step
    /// starts or the build is complete.
    pub(super) fn observe(&mut self, text: &str) -> Option<PullProgress> {
        if let Some(step) = Step::parse(text) {
            let progress = PullProgress {
                layers_done: step.number - 1,
                layers_total: step.total,
                ..PullProgress::default()
            };
            self.step = Some(step);
            self.tail = Tail::default();
            return Some(progress);
        }
        if let Some(id) = text.strip_prefix("Successfully built ") {
            // A short id of the image, for engines that do not report the full one.
            self.image.get_or_insert_with(|| id.trim().to_owned());
            let total = self.step.as_ref().map_or(0, |step| step.total);
            return Some(PullProgress { layers_done: total, layers_total: total, ..PullProgress::default() });
        }
        // These lines are from the engine, not from the step's command.
        if !text.starts_with(" ---> ") && !text.starts_with("Removing intermediate container ") {
            self.tail.push(text);
        }
        None
    }

    pub(super) fn tail(&self) -> String {
        self.tail.shown()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_and_their_output_are_parsed() {
        let mut tracker = BuildTracker::default();
        let progress =
            |done, total| Some(PullProgress { layers_done: done, layers_total: total, ..Default::default() });
        assert_eq!(tracker.observe("Step 1/2 : FROM --platform=linux/amd64 app:1 AS a\n"), progress(0, 2));
        assert_eq!(tracker.step.as_ref().unwrap().base(), Some("app:1"));
        assert_eq!(tracker.observe(" ---> 3f57d9401f8d\n"), None);
        assert_eq!(tracker.observe("not of the next step\n"), None);
        assert_eq!(tracker.observe("Step 2/2 : RUN make\n"), progress(1, 2));
        assert_eq!(tracker.step.as_ref().unwrap().base(), None);
        for text in [" ---> Running in 1\n", "\u{1b}one\n", "two\r\n", "Removing intermediate container 1\n"]
        {
            assert_eq!(tracker.observe(text), None);
        }
        assert_eq!(tracker.tail(), " one\ntwo");
        assert_eq!(tracker.observe("Successfully built 3f57\n"), progress(2, 2));
        assert_eq!(tracker.image.as_deref(), Some("3f57"));
        let mut tracker = BuildTracker::default();
        for id in ["sha256:3f56", "sha256:3f57"] {
            tracker.observe_image(id.to_owned());
        }
        tracker.observe("Successfully built 3f57\n");
        assert_eq!(tracker.image.as_deref(), Some("sha256:3f57"));
        let podman = Step::new(2, 5, "RUN make");
        for line in ["STEP 2/5: RUN make\n", "[1/2] STEP 2/5: RUN make\n"] {
            assert_eq!(Step::parse(line), podman, "{line}");
        }
        for invalid in
            ["Step", "STEP 1/2", "[1/2] x", "Step x/2 : A", "Step 3/2 : A", "Step 0/2 : A", "Step 1/2"]
        {
            assert_eq!(Step::parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn only_the_end_of_long_output_is_kept() {
        let mut tracker = BuildTracker::default();
        for n in 0..10_000 {
            tracker.observe(&format!("ü{n}\n"));
        }
        assert!(tracker.tail.0.len() <= TAIL_BYTES_MAX && tracker.tail().ends_with("ü9999"));
    }
}
