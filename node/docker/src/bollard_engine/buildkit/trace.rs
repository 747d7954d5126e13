//! Parses BuildKit's progress: a growing graph of steps, several of which run at a time. Pure.

use std::collections::BTreeMap;

use bollard_buildkit_proto::moby::buildkit::v1::{StatusResponse, Vertex};
use data_encoding::BASE64;
use prost::Message as _;
use serde::Deserialize;
use serde_json::Value;

use super::super::super::PullProgress;
use super::super::super::build_reads::Reads;
use super::super::super::builds::{Step, Tail};

/// Prefix of the step that resolves a base image: `[internal] load metadata for IMAGE`.
const METADATA: &str = "[internal] load metadata for ";

/// A message of the engine, one for each line.
#[derive(Debug, Deserialize)]
struct Message {
    id: Option<String>,
    aux: Option<Value>,
    error: Option<String>,
}

/// Tracks a build from its messages.
#[derive(Debug, Default)]
pub(super) struct BuildKitTracker {
    /// Id of the built image.
    pub(super) image: Option<String>,
    /// Steps by digest.
    vertices: BTreeMap<String, BuildVertex>,
    stages: BTreeMap<String, Stage>,
    reported: Option<PullProgress>,
    reads: Reads,
}

/// A stage of the build, or of another one that runs at the same time: BuildKit merges equal steps
/// of both, and names them as in the first build. Mostly that is `FROM`.
#[derive(Debug, Default)]
struct Stage {
    /// Number of steps.
    total: u32,
    /// Whether a step besides `FROM` was seen, or there is no other.
    is_certain: bool,
}

#[derive(Debug, Default)]
struct BuildVertex {
    /// The Dockerfile instruction.
    step: Option<Step>,
    /// Whether the step counts as progress: it belongs to a stage.
    counts: bool,
    is_done: bool,
    has_failed: bool,
    tail: Tail,
}

/// `[build 2/5] RUN make` is step 2 of 5 of the stage `build`; the last stage may have no name.
fn parse_name(name: &str) -> Option<(Option<&str>, Step)> {
    if let Some(image) = name.strip_prefix(METADATA) {
        // This is not a step of its own. Attribute a failure to the `FROM` that names the image.
        return Some((None, Step::new(1, 1, &format!("FROM {image}"))?));
    }
    let (place, instruction) = name.strip_prefix('[')?.split_once("] ")?;
    let (stage, place) = place.rsplit_once(' ').unwrap_or(("", place));
    let (number, total) = place.split_once('/')?;
    Some((Some(stage), Step::new(number.parse().ok()?, total.parse().ok()?, instruction)?))
}

/// The image that a step resolves or loads. With several platforms, `internal` has a prefix.
fn image_of(name: &str) -> Option<&str> {
    let (place, rest) = name.split_once("] ").unwrap_or(("", name));
    let resolved = if place.ends_with("internal") { rest.strip_prefix("load metadata for ") } else { None };
    // Engine 20.10 does not resolve the source of `COPY --from`. Its step has no stage, or that of
    // another build which reads the same image.
    resolved.or_else(|| rest.strip_prefix("FROM ")).or_else(|| name.strip_prefix("docker-image://"))
}

impl BuildKitTracker {
    pub(super) fn new(reads: Reads) -> Self {
        Self { reads, ..Self::default() }
    }

    /// Processes a line. Returns the progress if it changed.
    ///
    /// # Errors The engine's error message.
    pub(super) fn read(&mut self, line: &[u8]) -> Result<Option<PullProgress>, String> {
        let Ok(message) = serde_json::from_slice::<Message>(line) else { return Ok(None) };
        if let Some(error) = message.error {
            return Err(error);
        }
        match (message.id.as_deref(), message.aux) {
            (Some("moby.buildkit.trace"), Some(Value::String(text))) => {
                let bytes = BASE64.decode(text.as_bytes()).unwrap_or_default();
                Ok(self.observe(StatusResponse::decode(bytes.as_slice()).unwrap_or_default()))
            }
            (Some("moby.image.id"), Some(aux)) => {
                self.image = aux["ID"].as_str().map(str::to_owned);
                Ok(None)
            }
            _ => Ok(None),
        }
    }

    pub(super) fn observe(&mut self, message: StatusResponse) -> Option<PullProgress> {
        for vertex in message.vertexes {
            self.observe_vertex(vertex);
        }
        for log in message.logs {
            let entry = self.vertices.entry(log.vertex).or_default();
            entry.tail.push(&String::from_utf8_lossy(&log.msg));
        }
        let layers_total = self.steps();
        let done = self.vertices.values().filter(|entry| entry.counts && entry.is_done).count();
        let layers_done = u32::try_from(done).unwrap_or(u32::MAX).min(layers_total);
        let progress = PullProgress { layers_done, layers_total, ..PullProgress::default() };
        let has_changed = layers_total > 0 && self.reported.as_ref() != Some(&progress);
        has_changed.then(|| {
            self.reported = Some(progress);
            progress
        })
    }

    /// Number of steps of this build, as far as it is known.
    fn steps(&self) -> u32 {
        let has_certain = self.stages.values().any(|stage| stage.is_certain);
        let own = self.stages.values().filter(|stage| stage.is_certain || !has_certain);
        own.map(|stage| stage.total).sum()
    }

    fn observe_vertex(&mut self, vertex: Vertex) {
        if let Some(image) = image_of(&vertex.name) {
            self.reads.report(image);
        }
        let entry = self.vertices.entry(vertex.digest).or_default();
        entry.is_done |= vertex.completed.is_some();
        // When a step fails, the others are cancelled. That is not their failure.
        entry.has_failed |= !vertex.error.is_empty() && !vertex.error.ends_with("context canceled");
        if entry.step.is_none()
            && let Some((stage, step)) = parse_name(&vertex.name)
        {
            entry.counts = stage.is_some();
            if let Some(stage) = stage {
                let known = self.stages.entry(stage.to_owned()).or_default();
                known.total = step.total;
                known.is_certain |= step.number > 1 || step.total == 1;
            }
            entry.step = Some(step);
        }
    }

    /// Returns the final progress, unless it was already reported.
    pub(super) fn finish(&self) -> Option<PullProgress> {
        let reported =
            self.reported.as_ref().filter(|reported| reported.layers_done < reported.layers_total)?;
        Some(PullProgress { layers_done: reported.layers_total, ..*reported })
    }

    /// The failed step and the end of its output.
    pub(super) fn failed_step(&self) -> (Option<&Step>, String) {
        let failed_step = self.vertices.values().find(|entry| entry.has_failed);
        failed_step.map_or((None, String::new()), |entry| (entry.step.as_ref(), entry.tail.shown()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recorded from Engine 20.10.24, for a Dockerfile with stages of two and three steps.
    const BUILT: &str = include_str!("engine_20_10_built.txt");
    /// The same, with a failing last step.
    const FAILED: &str = include_str!("engine_20_10_failed.txt");

    fn read(text: &str) -> (BuildKitTracker, Vec<(u32, u32)>, Option<String>) {
        let (mut trace, mut seen) = (BuildKitTracker::default(), Vec::new());
        for line in text.lines() {
            match trace.read(line.as_bytes()) {
                Ok(progress) => {
                    seen.extend(progress.map(|reported| (reported.layers_done, reported.layers_total)))
                }
                Err(error) => return (trace, seen, Some(error)),
            }
        }
        (trace, seen, None)
    }

    #[test]
    fn steps_of_all_stages_are_counted() {
        let (trace, seen, error) = read(BUILT);
        assert_eq!(error, None);
        assert!(trace.image.as_ref().is_some_and(|id| id.starts_with("sha256:")));
        assert!(seen.is_sorted(), "{seen:?}");
        // Both stages start from the same image. BuildKit merges these into one step.
        assert_eq!(seen.last(), Some(&(4, 5)), "{seen:?}");
        assert_eq!(
            trace.finish().map(|reported| (reported.layers_done, reported.layers_total)),
            Some((5, 5))
        );
    }

    #[test]
    fn steps_of_other_builds_are_not_counted() {
        let mut trace = BuildKitTracker::default();
        let steps = ["[other 1/2] FROM x", "[2/3] RUN a", "[3/3] RUN b"];
        let mut observe = |is_done: bool| {
            let vertex = |name: &&str| Vertex {
                digest: (*name).to_owned(),
                name: (*name).to_owned(),
                completed: is_done.then(Default::default),
                ..Vertex::default()
            };
            let vertexes = steps.iter().map(vertex).collect();
            let progress = trace.observe(StatusResponse { vertexes, ..StatusResponse::default() });
            progress.map(|reported| (reported.layers_done, reported.layers_total))
        };
        assert_eq!((observe(false), observe(true)), (Some((0, 3)), Some((3, 3))));
    }

    #[test]
    fn failed_step_is_reported_with_its_output() {
        let (trace, _, error) = read(FAILED);
        assert!(error.is_some_and(|error| error.ends_with("exit code: 3")));
        let (step, output) = trace.failed_step();
        assert_eq!(step, Step::new(3, 3, "RUN echo it is broken && exit 3").as_ref());
        assert_eq!(output, "it is broken");
    }

    #[test]
    fn step_names_are_parsed() {
        let step = |stage, number, total, text| Some((stage, Step::new(number, total, text).unwrap()));
        assert_eq!(parse_name("[2/3] RUN make"), step(Some(""), 2, 3, "RUN make"));
        assert_eq!(parse_name("[linux/arm64 a 1/3] FROM x"), step(Some("linux/arm64 a"), 1, 3, "FROM x"));
        assert_eq!(parse_name("[internal] load metadata for x:1"), step(None, 1, 1, "FROM x:1"));
        for invalid in ["[internal] load build definition", "exporting to image", "[4/3] RUN", "[]", ""] {
            assert_eq!(parse_name(invalid), None, "{invalid}");
        }
    }
}
