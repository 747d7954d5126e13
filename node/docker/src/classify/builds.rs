//! Classifies build errors. The phrases are from Engine 20.10 and 29.

use super::super::EngineError;
use super::super::builds::Step;
use super::{Cause, Context, cause, pull_error, shorten};

/// Phrases for a command that failed: from the classic builder, BuildKit of Engine 20.10, and later
/// BuildKit versions.
const COMMAND_FAILED: [&str; 3] =
    ["returned a non-zero code", "executor failed running", "did not complete successfully"];

/// Classifies a build error from the engine's reply or from its message stream. `step` is the step
/// that failed, `tail` the end of that step's output.
pub(in super::super) fn build_error(
    endpoint: &str,
    step: Option<&Step>,
    tail: &str,
    message: &str,
) -> EngineError {
    let detail = shorten(message);
    // The command's own text may contain the phrases below, but does not tell about the engine.
    let is_command = COMMAND_FAILED.iter().any(|phrase| message.contains(phrase));
    if let Some(base) = step.and_then(Step::base)
        && !is_command
    {
        match pull_error(Context { endpoint, image: base }, message) {
            EngineError::Refused { .. } if message.ends_with(": not found") => {
                return EngineError::ImageNotFound { image: base.to_owned(), detail };
            }
            EngineError::Refused { .. } => {}
            error => return error,
        }
    }
    match cause(message) {
        Some(Cause::DiskFull) if !is_command => return EngineError::DiskFull { detail },
        Some(Cause::Interrupted) if !is_command => {
            return EngineError::Interrupted { endpoint: endpoint.to_owned(), detail };
        }
        // `COPY --from` and `ADD` access the network as well.
        Some(cause @ (Cause::RegistryUnavailable | Cause::RateLimited)) if !is_command => {
            let image = step.map_or_else(|| "the build".to_owned(), |step| step.instruction.clone());
            return match cause {
                Cause::RateLimited => EngineError::RateLimited { image, detail },
                _ => EngineError::RegistryUnavailable { image, detail },
            };
        }
        _ => {}
    }
    let Some(step) = step else { return EngineError::BuildFailed { detail } };
    let Step { number, total, instruction } = step;
    let output = if tail.is_empty() { String::new() } else { format!("; output:\n{tail}") };
    EngineError::BuildFailed { detail: format!("step {number} of {total} ({instruction}): {detail}{output}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(step: Option<&str>, tail: &str, message: &str) -> EngineError {
        let step = step.map(|line| Step::parse(line).unwrap());
        build_error("/run/docker.sock", step.as_ref(), tail, message)
    }

    #[test]
    fn build_errors_are_classified() {
        const FROM: Option<&str> = Some("Step 1/2 : FROM nope:1");
        const RUN: Option<&str> = Some("Step 2/2 : RUN make");
        let code = "The command '/bin/sh -c make' returned a non-zero code: 2";
        let failed = error(RUN, "cc: not found\nno space left on device", code);
        assert!(matches!(failed, EngineError::BuildFailed { .. }) && !failed.is_transient());
        let text = failed.to_string();
        for part in ["step 2 of 2 (RUN make)", "code: 2", "output:\ncc: not found"] {
            assert!(text.contains(part), "{text}");
        }
        for (step, message) in [
            (None, "dockerfile parse error line 1: unknown instruction: FORM"),
            (None, "Cannot locate specified Dockerfile: Dockerfile"),
            (RUN, "failed to reach build target nope in Dockerfile"),
            (
                RUN,
                "COPY failed: file not found in build context or excluded by .dockerignore: stat x: file does not exist",
            ),
            (RUN, "The command '/bin/sh -c connection refused' returned a non-zero code: 1"),
            (RUN, "executor failed running [/bin/sh -c connection refused]: exit code: 1"),
            (RUN, "process \"/bin/sh -c connection refused\" did not complete successfully: exit code: 1"),
        ] {
            let refused = error(step, "", message);
            assert!(matches!(refused, EngineError::BuildFailed { .. }), "{refused:?}");
            assert!(refused.to_string().contains(message), "{refused}");
        }
        // From BuildKit in Engine 20.10 and 29.
        for message in [
            "failed to solve with frontend dockerfile.v0: failed to create LLB definition: docker.io/library/nope:1: not found",
            "failed to solve: nope:1: failed to resolve source metadata for docker.io/library/nope:1: not found",
        ] {
            let missing = error(FROM, "", message);
            assert!(matches!(missing, EngineError::ImageNotFound { .. }), "{missing:?}");
        }
        let missing = "pull access denied for nope, repository does not exist or may require 'docker login'";
        let missing = error(FROM, "", missing);
        assert!(
            matches!(&missing, EngineError::ImageNotFound { image, .. } if image == "nope:1"),
            "{missing:?}"
        );
        let down = error(FROM, "", "Get \"http://127.0.0.1:1/v2/\": connect: connection refused");
        assert!(matches!(down, EngineError::RegistryUnavailable { .. }), "{down:?}");
        let full = error(RUN, "", "write /var/lib/docker/x: no space left on device");
        assert!(matches!(full, EngineError::DiskFull { .. }), "{full:?}");
        assert!(matches!(error(None, "", "context canceled"), EngineError::Interrupted { .. }));
    }
}
