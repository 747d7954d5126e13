//! Decompresses xz and bzip2 with the host's programs, as the engine itself does for xz.

use std::io;
use std::process::Stdio;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, ChildStdin, Command};
use tokio_util::io::ReaderStream;

use super::super::Codec;
use super::error::Refusal;
use super::link::{BoxError, Pieces};

/// The size of a pipe's buffer.
const READ_BYTES: usize = 64 << 10;

/// The command for a compression that the node cannot read itself.
pub(super) fn command_for(codec: Codec) -> Option<[&'static str; 2]> {
    match codec {
        // `xz -9` needs 65 MiB.
        Codec::Xz => Some(["xz", "-dcM128MiB"]),
        Codec::Bzip2 => Some(["bzip2", "-dc"]),
        Codec::Gzip | Codec::Zstd => None,
    }
}

/// What the command makes of `start` and `rest`. Dropping it kills the process.
pub(super) fn through(command: [&'static str; 2], start: Bytes, rest: Pieces) -> Result<Pieces, Refusal> {
    let [program, options] = command;
    let mut command = Command::new(program);
    command.arg(options).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.kill_on_drop(true).spawn().map_err(|error| failed(program, &error))?;
    let (input, output) = child.stdin.take().zip(child.stdout.take()).expect("both are pipes");
    let output = ReaderStream::with_capacity(output, READ_BYTES).chain(stream::once(ended(child)));
    let output = output.map_err(move |error| BoxError::from(failed(program, &error)));
    let both = stream::select(stream::once(feed(input, start, rest)), output);
    Ok(StreamBody::new(both.map_ok(Frame::data)).boxed_unsync())
}

/// Returns no bytes. If the process stops reading, its exit status tells why.
async fn feed(mut input: ChildStdin, mut bytes: Bytes, mut rest: Pieces) -> Result<Bytes, BoxError> {
    while input.write_all(&bytes).await.is_ok() {
        let Some(frame) = rest.frame().await else { break };
        bytes = frame?.into_data().unwrap_or_default();
    }
    Ok(Bytes::new())
}

async fn ended(mut child: Child) -> io::Result<Bytes> {
    let status = child.wait().await?;
    if status.success() { Ok(Bytes::new()) } else { Err(io::Error::other(status.to_string())) }
}

fn failed(program: &str, error: &io::Error) -> Refusal {
    let reason = format!("`{program}` failed on the host ({error}); try `{program} -dc FILE | docker load`");
    Refusal::Value { key: "the archive".to_owned(), reason }
}
