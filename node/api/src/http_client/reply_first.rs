//! Lets the reply to a request be read although the request could not be written to its end.
//!
//! A node refuses a request without reading its body, and closes the connection. hyper gives up at
//! the first failed write, and the reason for the refusal would be lost.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use longshore_core::Runtime;
use longshore_core::runtime::Sleep;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// How long a write error is held back. It only limits the life of the connection: a request ends
/// as soon as its reply, or the end of the stream, has been read.
const ERROR_DELAY: Duration = Duration::from_secs(5);

/// A connection that reports a failed write late.
pub(super) struct ReplyFirst<S> {
    stream: S,
    failure: Option<(io::ErrorKind, Pin<Box<Sleep>>)>,
}

impl<S: Unpin> ReplyFirst<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, failure: None }
    }

    fn write_with<T>(
        &mut self,
        context: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let is_closed = |error: &io::Error| {
            matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
        };
        let (kind, delay) = match &mut self.failure {
            Some(failure) => failure,
            none => match ready!(write(Pin::new(&mut self.stream), context)) {
                Err(error) if is_closed(&error) => {
                    none.insert((error.kind(), Box::pin(Runtime::sleep(ERROR_DELAY))))
                }
                result => return Poll::Ready(result),
            },
        };
        delay.as_mut().poll(context).map(|()| Err((*kind).into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReplyFirst<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReplyFirst<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.write_with(context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.write_with(context, |stream, context| stream.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write_with(context, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixListener;

    use bytes::Bytes;

    use super::super::{Client, ClientError, Target};
    use super::*;

    /// The node answers and leaves at the moment when the client takes the first piece of its body.
    async fn upload_to_a_node_that_says(reply: String) -> ClientError {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let pieces = futures_util::stream::once(async move {
            listener.accept()?.0.write_all(reply.as_bytes()).map(|()| Bytes::from_static(b"tar"))
        });
        let client = Client::new(Target::Unix(path));
        let sent = Runtime::timeout(ERROR_DELAY, client.send_context(3, pieces)).await;
        sent.expect("the request ends before the delay").unwrap_err()
    }

    #[tokio::test]
    async fn refusal_of_an_unread_body_arrives() {
        let body = r#"{"code":"busy","message":"too many"}"#;
        let reply = format!("HTTP/1.1 503 Busy\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let error = upload_to_a_node_that_says(reply).await;
        assert!(matches!(&error, ClientError::Api { error, .. } if error.message == "too many"), "{error:?}");
        let silent = upload_to_a_node_that_says(String::new()).await;
        assert!(silent.to_string().contains("no complete reply"), "{silent:?}");
    }
}
