//! Copies files from and to containers as tars, with the real engine.

use std::time::Duration;

use bollard::errors::Error as BollardError;
use bollard::query_parameters::{DownloadFromContainerOptionsBuilder, UploadToContainerOptionsBuilder};
use bytes::Bytes;
use futures_util::{StreamExt, stream};

use super::super::classify::Subject;
use super::super::{EngineError, Input, InputSource, NO_SUCH_FILE, Output, OutputSink, Stream};
use super::{BollardEngine, HTTP_NOT_FOUND};

/// How engines begin the error for a missing path.
const MISSING_FILE: &str = "Could not find the file";

/// Whether the container exists but the file does not. Both cases have status 404.
fn is_missing_file(error: &BollardError) -> bool {
    matches!(error, BollardError::DockerResponseServerError { status_code: HTTP_NOT_FOUND, message }
        if message.contains(MISSING_FILE))
}

impl BollardEngine {
    /// Sends a file or folder of a container to `sink` as a tar. Returns the exit code.
    pub(super) async fn read_files(
        &self,
        key: &str,
        path: &str,
        sink: &OutputSink,
    ) -> Result<i64, EngineError> {
        let connection = self.connect().await?;
        let docker = connection.docker.clone().with_timeout(Duration::MAX);
        let options = DownloadFromContainerOptionsBuilder::new().path(path).build();
        let mut tar = Box::pin(docker.download_from_container(key, Some(options)));
        while let Some(chunk) = tar.next().await {
            let bytes = match chunk {
                Ok(bytes) => bytes,
                Err(error) if is_missing_file(&error) => return Ok(NO_SUCH_FILE),
                Err(error) => return Err(self.container_error(Subject::of(key), error)),
            };
            if sink.send(Output { stream: Stream::Stdout, bytes }).await.is_err() {
                return Err(self.interrupted("the client closed the file transfer".to_owned()));
            }
        }
        Ok(0)
    }

    /// Unpacks a small tar at the root of a container.
    pub async fn unpack_in(&self, key: &str, tar: Vec<u8>) -> Result<(), EngineError> {
        let connection = self.connect().await?;
        let options =
            UploadToContainerOptionsBuilder::new().path("/").no_overwrite_dir_non_dir("true").build();
        let upload =
            connection.docker.upload_to_container(key, Some(options), bollard::body_full(tar.into()));
        self.request(Subject::of(key), self.limits.silence, upload).await
    }

    /// Unpacks a tar from `input` into a folder of a container. Returns the exit code.
    pub(super) async fn write_files(
        &self,
        key: &str,
        folder: &str,
        input: Option<InputSource>,
    ) -> Result<i64, EngineError> {
        let connection = self.connect().await?;
        let docker = connection.docker.clone().with_timeout(Duration::MAX);
        let options =
            UploadToContainerOptionsBuilder::new().path(folder).no_overwrite_dir_non_dir("true").build();
        let tar = stream::unfold(input, async |input| {
            let mut input = input?;
            match input.recv().await? {
                Input::Bytes(bytes) => Some((Bytes::from(bytes), Some(input))),
                Input::Size(_) | Input::Leave => None,
            }
        });
        match docker.upload_to_container(key, Some(options), bollard::body_stream(tar)).await {
            Ok(()) => Ok(0),
            Err(error) if is_missing_file(&error) => Ok(NO_SUCH_FILE),
            Err(error) => Err(self.container_error(Subject::of(key), error)),
        }
    }
}
