//! Builds of the fake. It reads the context and executes a few Dockerfile instructions.
//!
//! Of shell commands it supports `echo WORDS`, `exit CODE`, `sleep SECONDS`, and chains of these
//! with `&&`.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;

use super::super::builds::{BuildOrder, BuildTracker, ContextSource};
use super::super::{Changed, EngineError, LocalImage, OnProgress, classify};
use super::content::{Content, FakeLayer, Files, sha256, unpack};
use super::pulls::{FakeImage, PullScript, local_image};
use super::{ARCH, FakeEngine};

const ENDPOINT: &str = "fake";

/// The engine's message for a failed command: that of BuildKit or of the classic builder.
fn exit_message(has_buildkit: bool, command: &str, code: &str) -> String {
    match has_buildkit {
        true => format!("process \"/bin/sh -c {command}\" did not complete successfully: exit code: {code}"),
        false => format!("The command '/bin/sh -c {command}' returned a non-zero code: {code}"),
    }
}

fn build_error(tracker: &BuildTracker, message: &str) -> EngineError {
    classify::build_error(ENDPOINT, tracker.step.as_ref(), &tracker.tail(), message)
}

/// The instructions of a Dockerfile, without comments and with continued lines joined.
fn instructions(dockerfile: &str) -> Vec<String> {
    let joined = dockerfile.replace("\\\n", " ");
    let lines = joined.lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}

impl FakeEngine {
    pub(super) async fn build_image(
        &self,
        order: BuildOrder,
        context: ContextSource,
        on_progress: OnProgress,
    ) -> Result<LocalImage, EngineError> {
        let (script, epoch) = {
            let mut state = self.up()?;
            (state.scripts.pop_front().unwrap_or_else(|| state.default_script.clone()), state.epoch)
        };
        let bytes = self.receive(epoch, context()).await?;
        let mut tracker = BuildTracker::default();
        let files = unpack(&bytes).map_err(|message| build_error(&tracker, &message))?;
        let dockerfile = files.get(&order.dockerfile).ok_or_else(|| {
            build_error(&tracker, &format!("Cannot locate specified Dockerfile: {}", order.dockerfile))
        })?;
        let instructions = instructions(&String::from_utf8_lossy(dockerfile));
        if let Some(unknown) = instructions.iter().find(|line| !is_known(line)) {
            let word = unknown.split_whitespace().next().unwrap_or("").to_uppercase();
            let message = format!("dockerfile parse error line 1: unknown instruction: {word}");
            return Err(build_error(&tracker, &message));
        }
        let mut base = None;
        for (number, instruction) in instructions.iter().enumerate() {
            self.step(&script, u32::try_from(number).unwrap_or(u32::MAX), epoch).await?;
            let line = format!("Step {}/{} : {instruction}\n", number + 1, instructions.len());
            tracker.observe(&line).into_iter().for_each(|progress| on_progress(progress));
            self.run_instruction(instruction, &files, &mut tracker, epoch).await?;
            if let Some(name) = tracker.step.as_ref().and_then(|step| step.base()) {
                base = self.base_image(name);
            }
        }
        tracker.observe("Successfully built 0\n").into_iter().for_each(|progress| on_progress(progress));
        if let PullScript::Works { step } = script {
            self.unless_down(epoch, Runtime::sleep(step)).await?;
        }
        let mut built = built(&order, base, &bytes, instructions.last().map_or("", String::as_str));
        if self.state.lock().has_containerd {
            built.digest = built.id.clone();
        }
        let image = local_image(&built);
        self.change_if_up(|state, _| {
            state.check_disk()?;
            state.containers.changed(Changed::Image(built.id.clone()));
            state.local.extend(order.tags.into_iter().map(|tag| (tag, built.clone())));
            Ok(image)
        })
    }

    fn base_image(&self, name: &str) -> Option<FakeImage> {
        let (name, state) = (name.parse().ok()?, self.state.lock());
        state.image(&name).cloned().or_else(|| Some(state.as_pulled(state.registry.get(&name)?.clone())))
    }

    async fn run_instruction(
        &self,
        instruction: &str,
        files: &Files,
        tracker: &mut BuildTracker,
        epoch: u64,
    ) -> Result<(), EngineError> {
        let (word, rest) = instruction.split_once(char::is_whitespace).unwrap_or((instruction, ""));
        match word.to_uppercase().as_str() {
            "FROM" => {
                let base = tracker.step.as_ref().and_then(|step| step.base()).unwrap_or_default().to_owned();
                let exists = base == "scratch" || self.base_image(&base).is_some();
                let message = match self.state.lock().has_containerd {
                    true => format!(
                        "failed to solve: {base}: failed to resolve source metadata for {base}: not found"
                    ),
                    false => "manifest unknown: manifest unknown".to_owned(),
                };
                if exists { Ok(()) } else { Err(build_error(tracker, &message)) }
            }
            "COPY" => {
                let source = rest.split_whitespace().next().unwrap_or("").trim_end_matches('/');
                let prefix = format!("{source}/");
                let exists = source == "." || files.keys().any(|f| f == source || f.starts_with(&prefix));
                match exists {
                    true => Ok(()),
                    false => {
                        let message = format!(
                            "COPY failed: file not found in build context or excluded by .dockerignore: stat {source}: file does not exist"
                        );
                        Err(build_error(tracker, &message))
                    }
                }
            }
            "RUN" => self.run_command(rest, tracker, epoch).await,
            _ => Ok(()),
        }
    }

    async fn run_command(
        &self,
        command: &str,
        tracker: &mut BuildTracker,
        epoch: u64,
    ) -> Result<(), EngineError> {
        for part in command.split("&&") {
            let (word, rest) = part.trim().split_once(' ').unwrap_or((part.trim(), ""));
            match word {
                "echo" => drop(tracker.observe(&format!("{rest}\n"))),
                "sleep" => {
                    let seconds = rest.parse().unwrap_or(0);
                    self.unless_down(epoch, Runtime::sleep(Duration::from_secs(seconds))).await?;
                }
                "exit" if rest != "0" => {
                    let has_buildkit = self.state.lock().has_containerd;
                    return Err(build_error(tracker, &exit_message(has_buildkit, command, rest)));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn is_known(instruction: &str) -> bool {
    const KNOWN: [&str; 10] =
        ["FROM", "COPY", "RUN", "ARG", "ENV", "CMD", "ENTRYPOINT", "LABEL", "WORKDIR", "USER"];
    let word = instruction.split_whitespace().next().unwrap_or("").to_uppercase();
    KNOWN.contains(&word.as_str())
}

/// One layer on those of the base. The id depends only on the build's input.
fn built(order: &BuildOrder, base: Option<FakeImage>, context: &[u8], last_step: &str) -> FakeImage {
    let mut hasher = blake3::Hasher::new();
    hasher.update(context).update(format!("{:?} {:?}", order.args, order.target).as_bytes());
    let (mut sizes, mut layers) = base.map(|it| (it.layers, it.content.layers.clone())).unwrap_or_default();
    sizes.push(context.len() as u64);
    layers.push(FakeLayer::named(&hasher.finalize().to_hex()));
    let content = Arc::new(Content::new(last_step, ARCH, &sizes, layers));
    FakeImage {
        id: sha256(&content.config).to_string(),
        // The image is in no registry yet.
        digest: String::new(),
        layers: sizes,
        arch: ARCH.to_owned(),
        content,
    }
}
