//! Container logs and exit codes of commands, from the real engine.

use std::time::Duration;

use bytes::BytesMut;
use http_body_util::BodyExt;
use longshore_core::Runtime;

use super::super::classify::{self, Subject};
use super::super::{EngineError, LogQuery, OutputSink};
use super::BollardEngine;
use super::containers::checked;
use super::frames::FrameDecoder;

/// Poll interval for the exit code of a command whose output has ended.
const EXIT_CODE_POLL: Duration = Duration::from_millis(20);

impl BollardEngine {
    /// Streams a container's log until it ends or the receiver is gone. This does not use bollard,
    /// which holds back an incomplete last line of a terminal until it ends. (The log of Engine
    /// 20.10 does that, too.)
    pub(super) async fn stream_logs(
        &self,
        key: &str,
        query: &LogQuery,
        sink: OutputSink,
    ) -> Result<(), EngineError> {
        let (key, subject) = (checked(key)?, Subject::of(key));
        let connection = self.connect().await?;
        let found = self.find(&connection, key).await?;
        let found = found.ok_or_else(|| EngineError::NoSuchContainer { container: key.to_owned() })?;
        let has_terminal = found.config.and_then(|config| config.tty).unwrap_or_default();
        let tail = query.tail.map_or_else(|| "all".to_owned(), |lines| lines.to_string());
        let path = format!(
            "/containers/{key}/logs?stdout=1&stderr=1&follow={}&timestamps={}&since={}&tail={tail}",
            u8::from(query.follow),
            u8::from(query.timestamps),
            query.since(Runtime::unix_time_ms() / 1_000),
        );
        let mut reply = self.request(subject, self.limits.reply, connection.get(&path)).await?;
        let (mut frames, mut buffer) = (FrameDecoder::default(), BytesMut::new());
        loop {
            let frame = tokio::select! {
                biased;
                () = sink.closed() => return Ok(()),
                frame = reply.frame() => frame,
            };
            let Some(frame) = frame else { return Ok(()) };
            let frame = frame.map_err(|error| self.interrupted(classify::describe(&error)))?;
            buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
            while let Some(output) = frames.next(&mut buffer, has_terminal) {
                let failed = |message: String| classify::container_error(&self.endpoint(), subject, &message);
                if sink.send(output.map_err(failed)?).await.is_err() {
                    return Ok(());
                }
            }
        }
    }

    /// Waits for the exit code of a command whose output has ended. This needs a new connection:
    /// the command's own closed together with the output.
    #[expect(clippy::disallowed_methods, reason = "the real implementation of `ContainerEngine`")]
    pub(super) async fn exit_code(&self, id: &str) -> Result<i64, EngineError> {
        let connection = self.connect().await?;
        let exited = async {
            loop {
                let found = self.query(connection.docker.inspect_exec(id)).await?;
                let found = found
                    .ok_or_else(|| self.interrupted("the engine no longer knows the command".to_owned()))?;
                match (found.running, found.exit_code) {
                    (Some(false), Some(code)) => return Ok(code),
                    _ => tokio::time::sleep(EXIT_CODE_POLL).await,
                }
            }
        };
        match tokio::time::timeout(self.limits.reply, exited).await {
            Ok(exited) => exited,
            Err(_) => Err(self.interrupted("the engine did not report the command's exit code".to_owned())),
        }
    }
}
