//! Open streams of output from this node's engine. Readers poll them for new output.
//!
//! A stream that nobody reads is closed after a while, since its reader may be dead.
//!
//! Must never: buffer more output than the reader has yet to read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::calls::{CallError, CallErrorKind, OutputPiece, StreamEnd};
use crate::docker::{Input, InputSource, Output, OutputSink};

/// Most open streams of a node.
const STREAMS_MAX: usize = 256;
/// Most chunks of output or input that are buffered for each stream.
const QUEUE_CAPACITY: usize = 32;
/// How long to wait for a process to read its input. After that, the sender repeats the message.
/// Shorter than the time that other nodes wait for a reply.
const INPUT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a read waits for new output.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Approximate size limit of a reply.
const REPLY_BYTES: usize = 256 << 10;
/// A stream without a read or keep-alive for this time is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

struct OpenStream {
    /// `None` during a read.
    reader: Option<OutputReader>,
    last_read: Instant,
    stop: CancellationToken,
    input: ProcessInput,
}

/// Input for the process of a stream.
#[derive(Default)]
struct ProcessInput {
    /// `None` after the last input, and for streams without input.
    sink: Option<mpsc::Sender<Input>>,
    /// Number of messages received.
    messages: u64,
}

struct OutputReader {
    output: mpsc::Receiver<Output>,
    end: oneshot::Receiver<StreamEnd>,
}

struct StreamTable {
    open: BTreeMap<u64, OpenStream>,
    next: u64,
}

/// The open output streams of this engine's containers. One per node.
pub(super) struct Streams {
    table: Arc<Mutex<StreamTable>>,
}

fn failed(kind: CallErrorKind, message: &str) -> CallError {
    CallError { kind, message: message.to_owned() }
}

fn closed() -> CallError {
    failed(CallErrorKind::NotFound, "the output stream is closed, since nobody read it for 30 s")
}

impl Streams {
    pub(super) fn new() -> Self {
        Self { table: Arc::new(Mutex::new(StreamTable { open: BTreeMap::new(), next: 1 })) }
    }

    /// Opens a stream. `produce` writes the output to its sink, and returns how it ended.
    pub(super) fn open<F>(&self, produce: impl FnOnce(OutputSink) -> F) -> Result<u64, CallError>
    where
        F: Future<Output = StreamEnd> + Send + 'static,
    {
        self.open_with(None, produce)
    }

    /// Like [`Self::open`], for a process with input.
    pub(super) fn talk<F>(&self, produce: impl FnOnce(InputSource, OutputSink) -> F) -> Result<u64, CallError>
    where
        F: Future<Output = StreamEnd> + Send + 'static,
    {
        let (input_sink, input) = mpsc::channel(QUEUE_CAPACITY);
        self.open_with(Some(input_sink), |sink| produce(input, sink))
    }

    fn open_with<F>(
        &self,
        input_sink: Option<mpsc::Sender<Input>>,
        produce: impl FnOnce(OutputSink) -> F,
    ) -> Result<u64, CallError>
    where
        F: Future<Output = StreamEnd> + Send + 'static,
    {
        let (sink, output) = mpsc::channel(QUEUE_CAPACITY);
        let (ended, end) = oneshot::channel();
        let stop = CancellationToken::new();
        let mut table = self.table.lock();
        if table.open.len() >= STREAMS_MAX {
            let message =
                format!("this node already has {STREAMS_MAX} open output streams, its limit; try again");
            return Err(failed(CallErrorKind::Busy, &message));
        }
        let id = table.next;
        table.next += 1;
        let open = OpenStream {
            reader: Some(OutputReader { output, end }),
            last_read: Instant::now(),
            stop: stop.clone(),
            input: ProcessInput { sink: input_sink, messages: 0 },
        };
        table.open.insert(id, open);
        drop(table);
        let (output_end, table) = (produce(sink), Arc::clone(&self.table));
        Runtime::run_task("engine stream", async move {
            let mut output_end = Box::pin(output_end);
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    end = &mut output_end => {
                        let _ = ended.send(end);
                        break;
                    }
                    () = Runtime::sleep(IDLE_TIMEOUT) => {}
                }
                if Self::close_if_idle(&table, id) {
                    return;
                }
            }
            // The remaining output must still be read, so the stream stays open until the reader is
            // idle.
            while !Self::close_if_idle(&table, id) {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = Runtime::sleep(IDLE_TIMEOUT) => {}
                }
            }
        });
        Ok(id)
    }

    /// Closes the stream if it is idle. Returns whether it is closed.
    fn close_if_idle(table: &Mutex<StreamTable>, id: u64) -> bool {
        let mut table = table.lock();
        let Some(open) = table.open.get(&id) else { return true };
        let is_idle = open.reader.is_some() && Instant::now() >= open.last_read + IDLE_TIMEOUT;
        if is_idle {
            table.open.remove(&id);
        }
        is_idle
    }

    /// Returns new output. With `Some` end, the output is complete and the stream closed.
    pub(super) async fn more(&self, id: u64) -> Result<(Vec<OutputPiece>, Option<StreamEnd>), CallError> {
        let mut reader = {
            let mut table = self.table.lock();
            let open = table.open.get_mut(&id);
            let open = open.ok_or_else(closed)?;
            open.reader
                .take()
                .ok_or_else(|| failed(CallErrorKind::Conflict, "another reader is reading this output"))?
        };
        let (mut pieces, mut bytes, mut is_last) = (Vec::new(), 0, false);
        if let Ok(first) = Runtime::timeout(READ_TIMEOUT, reader.output.recv()).await {
            let mut next = first;
            loop {
                let Some(Output { stream, bytes: chunk }) = next else {
                    is_last = true;
                    break;
                };
                bytes += chunk.len();
                pieces.push(OutputPiece { stream, bytes: chunk.to_vec() });
                if bytes >= REPLY_BYTES {
                    break;
                }
                next = match reader.output.try_recv() {
                    Ok(chunk) => Some(chunk),
                    Err(mpsc::error::TryRecvError::Empty) => break,
                    Err(mpsc::error::TryRecvError::Disconnected) => None,
                };
            }
        }
        if is_last {
            let lost = failed(CallErrorKind::Unavailable, "the output ended unexpectedly");
            let end = (&mut reader.end).await.unwrap_or(StreamEnd::Failed(lost));
            self.close(id);
            return Ok((pieces, Some(end)));
        }
        let mut table = self.table.lock();
        if let Some(open) = table.open.get_mut(&id) {
            open.reader = Some(reader);
            open.last_read = Instant::now();
        }
        Ok((pieces, None))
    }

    /// Passes input to the process. Fails with `Busy` if the process does not read in time; the
    /// sender then repeats the message. Input is dropped if the process no longer reads.
    pub(super) async fn write_input(
        &self,
        id: u64,
        number: u64,
        input: Vec<Input>,
        is_last: bool,
    ) -> Result<(), CallError> {
        let Some(sink) = self.input_sink(id, number)? else { return Ok(()) };
        let room = match &sink {
            Some(sink) if input.len() <= QUEUE_CAPACITY => {
                let room = Runtime::timeout(INPUT_TIMEOUT, sink.reserve_many(input.len())).await;
                room.map_err(|_| failed(CallErrorKind::Busy, "the process does not read its input"))?.ok()
            }
            Some(_) => return Err(failed(CallErrorKind::Other, "too much input in one message")),
            None => None,
        };
        if let Some(open) = self.table.lock().open.get_mut(&id) {
            // The same message may have arrived twice and waited twice.
            if open.input.messages != number {
                return Ok(());
            }
            open.input.messages += 1;
            if is_last {
                open.input.sink = None;
            }
        }
        room.into_iter().flatten().zip(input).for_each(|(place, input)| place.send(input));
        Ok(())
    }

    /// The sink for message `number`: `None` if the message was already delivered, `Some(None)` if
    /// the process no longer reads.
    fn input_sink(&self, id: u64, number: u64) -> Result<Option<Option<mpsc::Sender<Input>>>, CallError> {
        let table = self.table.lock();
        let open = table.open.get(&id);
        let open = open.ok_or_else(|| failed(CallErrorKind::NotFound, "the process has ended"))?;
        match number.cmp(&open.input.messages) {
            std::cmp::Ordering::Less => Ok(None),
            std::cmp::Ordering::Equal => Ok(Some(open.input.sink.clone())),
            std::cmp::Ordering::Greater => Err(failed(CallErrorKind::Conflict, "earlier input was lost")),
        }
    }

    /// Keeps a stream open whose reader is slow.
    pub(super) fn keep_alive(&self, id: u64) -> Result<(), CallError> {
        let mut table = self.table.lock();
        let open = table.open.get_mut(&id).ok_or_else(closed)?;
        open.last_read = Instant::now();
        Ok(())
    }

    pub(super) fn close(&self, id: u64) {
        if let Some(open) = self.table.lock().open.remove(&id) {
            open.stop.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use longshore_core::Runtime;
    use tokio::time::advance;

    use super::*;
    use crate::docker::Stream;

    fn chunk(text: &'static str) -> Output {
        Output { stream: Stream::Stdout, bytes: Bytes::from_static(text.as_bytes()) }
    }

    fn text(pieces: &[OutputPiece]) -> String {
        pieces.iter().map(|chunk| String::from_utf8_lossy(&chunk.bytes)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn output_is_read_in_order_up_to_the_end() {
        let streams = Streams::new();
        let id = streams
            .open(|sink| async move {
                sink.send(chunk("a")).await.unwrap();
                sink.send(chunk("b")).await.unwrap();
                Runtime::sleep(Duration::from_secs(3)).await;
                sink.send(chunk("c")).await.unwrap();
                drop(sink);
                StreamEnd::Exit(7)
            })
            .unwrap();
        let (mut all, mut replies) = (String::new(), 0);
        let end = loop {
            let (pieces, end) = streams.more(id).await.unwrap();
            all += &text(&pieces);
            replies += 1;
            if let Some(end) = end {
                break end;
            }
        };
        assert_eq!((all.as_str(), end), ("abc", StreamEnd::Exit(7)));
        assert!(replies >= 4, "a read without output returns after one second: {replies}");
        assert_eq!(streams.more(id).await.unwrap_err().kind, CallErrorKind::NotFound);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_stream_is_closed_and_its_source_dropped() {
        let streams = Streams::new();
        let (alive, dropped) = oneshot::channel::<()>();
        let id = streams
            .open(|sink| async move {
                let _alive = alive;
                // Writes more than the buffer holds, so it waits for the reader.
                loop {
                    sink.send(chunk("x")).await.unwrap();
                }
            })
            .unwrap();
        assert!(!streams.more(id).await.unwrap().0.is_empty());
        advance(IDLE_TIMEOUT * 2).await;
        assert!(dropped.await.is_err(), "the source is dropped");
        assert_eq!(streams.more(id).await.unwrap_err().kind, CallErrorKind::NotFound);
    }

    #[tokio::test(start_paused = true)]
    async fn input_arrives_once_and_in_order() {
        let streams = Streams::new();
        let copy = |mut input: InputSource, sink: OutputSink| async move {
            while let Some(Input::Bytes(bytes)) = input.recv().await {
                sink.send(Output { stream: Stream::Stdout, bytes: bytes.into() }).await.unwrap();
            }
            StreamEnd::Exit(0)
        };
        let id = streams.talk(copy).unwrap();
        let input = |text: &str| vec![Input::Bytes(text.into())];
        streams.write_input(id, 0, input("a"), false).await.unwrap();
        streams.write_input(id, 0, input("a"), false).await.unwrap();
        let lost = streams.write_input(id, 2, input("c"), false).await.unwrap_err();
        assert_eq!(lost.kind, CallErrorKind::Conflict);
        streams.write_input(id, 1, input("b"), true).await.unwrap();
        let mut all = String::new();
        let end = loop {
            let (pieces, end) = streams.more(id).await.unwrap();
            all += &text(&pieces);
            if let Some(end) = end {
                break end;
            }
        };
        assert_eq!((all.as_str(), end), ("ab", StreamEnd::Exit(0)));
        assert_eq!(
            streams.write_input(id, 2, Vec::new(), true).await.unwrap_err().kind,
            CallErrorKind::NotFound
        );
    }

    #[tokio::test(start_paused = true)]
    async fn input_for_a_slow_process_is_repeated_without_loss() {
        let streams = Streams::new();
        let slow = |mut input: InputSource, sink: OutputSink| async move {
            Runtime::sleep(Duration::from_secs(20)).await;
            let mut read = 0;
            while let Some(Input::Bytes(bytes)) = input.recv().await {
                read += bytes.len();
            }
            drop(sink);
            StreamEnd::Exit(read as i64)
        };
        let id = streams.talk(slow).unwrap();
        let mut refused = 0;
        for number in 0..5 {
            let full = || vec![Input::Bytes(vec![7]); QUEUE_CAPACITY];
            while let Err(error) = streams.write_input(id, number, full(), number == 4).await {
                assert_eq!(error.kind, CallErrorKind::Busy);
                refused += 1;
            }
        }
        assert!(refused >= 3, "{refused}");
        let end = loop {
            if let (_, Some(end)) = streams.more(id).await.unwrap() {
                break end;
            }
        };
        assert_eq!(end, StreamEnd::Exit(5 * QUEUE_CAPACITY as i64));
    }

    #[tokio::test(start_paused = true)]
    async fn number_of_streams_is_limited() {
        let streams = Streams::new();
        let open = || {
            streams.open(|sink| async move {
                sink.closed().await;
                StreamEnd::Done
            })
        };
        let ids: Vec<u64> = (0..STREAMS_MAX).map(|_| open().unwrap()).collect();
        assert_eq!(open().unwrap_err().kind, CallErrorKind::Busy);
        streams.close(ids[3]);
        assert!(open().is_ok());
    }
}
