//! Runs `docker` as a program, so that its contexts, logins and plugins apply.

use std::io;
use std::process::{Command, Stdio};

use longshore_api::config::Variables;
use longshore_core::Runtime;
use longshore_model::image::ImageReference;

use super::archive::{Archive, temporary_folder};
use super::manifests::{SavedImage, images_named};
use crate::cli::error::{CliError, Exit};
use crate::cli::output::one_line;

/// Its messages go straight to the user.
pub(in crate::cli) fn command(variables: &Variables, verb: &str) -> Command {
    let mut command = Command::new("docker");
    command.arg(verb).envs(variables).stdin(Stdio::null());
    command
}

pub(in crate::cli) fn cannot_run(error: io::Error) -> CliError {
    CliError::new(Exit::Failed, format!("cannot run `docker` on this machine: {error}"))
        .hint("install Docker, or send a saved image with `longshore image push NAME --archive FILE`")
}

/// The image from this machine's engine, for each platform that it has.
pub(super) async fn save(variables: &Variables, image: &ImageReference) -> Result<Vec<SavedImage>, CliError> {
    let (image, name, temporary) = (image.clone(), image.familiar(), temporary_folder(variables));
    let mut child =
        command(variables, "save").arg(&name).stdout(Stdio::piped()).spawn().map_err(cannot_run)?;
    let saved = Runtime::blocking(move || {
        let mut output = io::BufReader::new(child.stdout.take().expect("it is piped"));
        let has_output = io::BufRead::fill_buf(&mut output).is_ok_and(|bytes| !bytes.is_empty());
        let archive = Archive::from_stream(&mut output, &temporary);
        // After an error of ours, `docker` fails too, at its next write.
        drop(output);
        let is_our_error = has_output && archive.is_err();
        if !child.wait().map_err(cannot_run)?.success() && !is_our_error {
            return Err(CliError::new(Exit::Failed, format!("`docker save {name}` has failed"))
                .hint("`docker images` lists the names on this machine; `docker tag ID NAME` gives one"));
        }
        archive.and_then(|archive| images_named(&archive, &image)).map_err(|error| {
            CliError::new(
                Exit::Failed,
                one_line(&format!("cannot use the output of `docker save {name}`: {error}")),
            )
        })
    });
    saved.await.map_err(cannot_run)?
}
