//! One connection: reads all requests that have arrived, runs them together, and writes their
//! replies in order.
//!
//! While a client does not read its replies, nothing more is read from it.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use longshore_api::listener::ByteStream;
use longshore_core::Runtime;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::cluster::check_slot;
use super::commands;
use super::plan::{Joined, KeyPlan, KeyTask};
use super::reply::Reply;
use super::request::{ProtocolError, REQUEST_BYTES_MAX, Request, RequestParser};
use super::runner::Run;
use super::server::{CacheServer, ClientRecord};
use super::session::Session;

/// Bytes that are read at a time.
const READ_BYTES: usize = 16 << 10;
/// Most requests that run together.
const PIPELINE_MAX: usize = 1_024;
/// Replies are sent once they have this many bytes, and after the last one.
const WRITE_BYTES: usize = 64 << 10;

/// See the module's docs.
pub(super) struct Connection {
    server: Arc<CacheServer>,
    stream: Box<dyn ByteStream>,
    parser: RequestParser,
    session: Session,
    out: BytesMut,
}

/// Requests for keys that were not run yet.
#[derive(Default)]
struct Pipeline {
    tasks: Vec<KeyTask>,
    /// For each request: its number of tasks and how they are joined, or the reply if that is
    /// known.
    requests: Vec<Result<(usize, Joined), Reply>>,
}

impl Connection {
    pub(super) fn new(
        server: Arc<CacheServer>,
        record: Arc<ClientRecord>,
        stream: Box<dyn ByteStream>,
    ) -> Self {
        let session = Session::new(&server, record);
        Self { server, stream, parser: RequestParser::default(), session, out: BytesMut::new() }
    }

    /// Serves the client until it disconnects or breaks the protocol.
    pub(super) async fn run(mut self) -> io::Result<()> {
        loop {
            self.parser.is_stranger = self.session.check_access(&self.server, &[]).is_err();
            self.session.record.set_stranger(self.parser.is_stranger);
            // A login changes the limits for what follows it.
            let most = if self.parser.is_stranger { 1 } else { PIPELINE_MAX };
            let (requests, broken) = self.take_requests(most);
            let may_have_more = requests.len() == most;
            if !requests.is_empty() {
                self.answer(requests).await?;
            }
            if let Some(error) = broken {
                self.reply(&Reply::error(error)).await?;
                self.session.is_closing = true;
            }
            if self.session.is_closing {
                self.flush().await?;
                return self.stream.shutdown().await;
            }
            self.flush().await?;
            if !may_have_more {
                let buffer = self.parser.buffer();
                if buffer.is_empty() && buffer.capacity() > 4 * READ_BYTES {
                    // After a large request.
                    *buffer = BytesMut::new();
                }
                buffer.reserve(READ_BYTES);
                if self.stream.read_buf(buffer).await? == 0 {
                    return Ok(());
                }
            }
        }
    }

    /// The requests that have arrived completely, at most this many, and the error after them.
    fn take_requests(&mut self, most: usize) -> (Vec<Request>, Option<ProtocolError>) {
        let mut requests = Vec::new();
        while requests.len() < most {
            match self.parser.next() {
                Ok(Some(request)) => requests.push(request),
                Ok(None) => break,
                Err(error) => return (requests, Some(error)),
            }
        }
        (requests, None)
    }

    async fn answer(&mut self, requests: Vec<Request>) -> io::Result<()> {
        self.session.record.count(requests.len() as u64);
        let now_unix_ms = Runtime::unix_time_ms();
        let mut pipeline = Pipeline::default();
        self.session.refresh(&self.server);
        for request in requests {
            let words = match request {
                Request::Command(words) => words,
                Request::TooLarge => {
                    let message = format!("a command has at most {REQUEST_BYTES_MAX} bytes: split it");
                    pipeline.requests.push(Err(Reply::error(message)));
                    continue;
                }
            };
            let info = match commands::find(&words) {
                Ok(info) => info,
                Err(error) => {
                    pipeline.requests.push(Err(error));
                    continue;
                }
            };
            let plan = match may_come_first(info.name) {
                true => Ok(None),
                false => self
                    .session
                    .check_access(&self.server, &words)
                    .and_then(|()| self.plan(info.name, &words[1..], now_unix_ms)),
            };
            match plan {
                Ok(Some(KeyPlan { tasks, joined })) => {
                    pipeline.requests.push(Ok((tasks.len(), joined)));
                    pipeline.tasks.extend(tasks);
                }
                Err(error) => pipeline.requests.push(Err(error)),
                Ok(None) => {
                    // It may change how the requests after it are understood.
                    self.run_pipeline(&mut pipeline).await?;
                    let reply = Box::pin(self.alone(info.name, &words[1..])).await;
                    self.session.refresh(&self.server);
                    self.reply(&reply).await?;
                    if self.session.is_closing {
                        return Ok(());
                    }
                }
            }
        }
        self.run_pipeline(&mut pipeline).await
    }

    /// `None`: the command is not for single keys.
    fn plan(
        &self,
        name: &'static str,
        arguments: &[Bytes],
        now_unix_ms: u64,
    ) -> Result<Option<KeyPlan>, Reply> {
        let scope = &self.session.scope;
        let Some(mut plan) = KeyPlan::parse(name, &scope.namespace, arguments, now_unix_ms)? else {
            return Ok(None);
        };
        if let Some(map) = &scope.slots {
            check_slot(map, &plan.tasks, scope.reads_any_slot)?;
        }
        if scope.rules.options.encrypts {
            plan.tasks.iter_mut().for_each(KeyTask::for_encrypted_values);
        }
        Ok(Some(plan))
    }

    /// Executes a command that is not for single keys.
    async fn alone(&mut self, name: &'static str, arguments: &[Bytes]) -> Reply {
        let server = Arc::clone(&self.server);
        if let Some(reply) = self.session.execute(&server, name, arguments).await {
            return reply;
        }
        let (runner, scope) = (server.runner(), &self.session.scope);
        let reply = match name {
            "scan" => runner.scan(scope, arguments).await,
            "keys" => runner.keys(scope, &arguments[0]).await,
            "dbsize" => runner.count(scope).await,
            "flushdb" | "flushall" => runner.flush(scope).await,
            "wait" => runner.wait(scope, arguments).await,
            "waitaof" => runner.wait_for_disks(scope, arguments).await,
            _ => Err(Reply::error(format!("unknown command '{name}'"))),
        };
        reply.unwrap_or_else(|error| error)
    }

    /// Runs the tasks, and writes the replies.
    async fn run_pipeline(&mut self, pipeline: &mut Pipeline) -> io::Result<()> {
        let Pipeline { tasks, requests } = std::mem::take(pipeline);
        let mut run = match tasks.is_empty() {
            true => Run::default(),
            false => self.server.runner().start(&self.session.scope, tasks).await,
        };
        for request in requests {
            let reply = match request {
                Ok((_, Joined::One)) => self.next_reply(&mut run).await,
                // Its values do not fit into memory together.
                Ok((count, Joined::List)) if !run.is_complete() => {
                    Reply::write_length(count, &mut self.out);
                    for _ in 0..count {
                        let item = self.next_reply(&mut run).await;
                        self.reply_one(&item).await?;
                    }
                    continue;
                }
                Ok((count, joined)) => {
                    let mut replies = Vec::with_capacity(count);
                    for _ in 0..count {
                        replies.push(self.next_reply(&mut run).await);
                    }
                    joined.join(replies)
                }
                Err(known) => known,
            };
            self.reply(&reply).await?;
        }
        Ok(())
    }

    async fn next_reply(&mut self, run: &mut Run) -> Reply {
        self.server.runner().next_reply(&self.session.scope, run).await
    }

    async fn reply(&mut self, reply: &Reply) -> io::Result<()> {
        // The values of a list can be large together, so they are sent one after another.
        if let Reply::List(items) = reply {
            Reply::write_length(items.len(), &mut self.out);
            for item in items {
                self.reply_one(item).await?;
            }
            return Ok(());
        }
        self.reply_one(reply).await
    }

    async fn reply_one(&mut self, reply: &Reply) -> io::Result<()> {
        reply.write(self.session.is_resp3, &mut self.out);
        if self.out.len() >= WRITE_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> io::Result<()> {
        if !self.out.is_empty() {
            self.session.record.set_writing(true);
            self.stream.write_all(&self.out).await?;
            self.stream.flush().await?;
            self.session.record.set_writing(false);
            self.out.clear();
            if self.out.capacity() > 4 * WRITE_BYTES {
                // After a large value. There can be thousands of idle connections.
                self.out = BytesMut::new();
            }
        }
        Ok(())
    }
}

/// Commands that a client may send before it has logged in.
fn may_come_first(name: &str) -> bool {
    matches!(name, "auth" | "hello" | "quit" | "reset")
}
