//! One connection: reads all requests that have arrived, runs them together, and writes their
//! replies in order.
//!
//! While a client does not read its replies, nothing more is read from it.

mod whole;

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use longshore_api::listener::ByteStream;
use longshore_core::Runtime;
use longshore_redis::Unit;
use longshore_redis::commands::{self, CommandInfo};
use longshore_redis::reply::Reply;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::cluster::check_slot;
use super::plan::{Joined, KeyPlan, KeyTask};
use super::request::{ProtocolError, Request, RequestParser};
use super::runner::Run;
use super::server::{CacheServer, ClientRecord};
use super::session::Session;

/// Bytes that are read at a time.
const READ_BYTES: usize = 16 << 10;
/// Most requests that run together.
const PIPELINE_MAX: usize = 1_024;
/// Replies are sent once they have this many bytes, and after the last one.
const WRITE_BYTES: usize = 64 << 10;

/// One Redis client's connection, with its buffers and its state.
pub(super) struct Connection {
    server: Arc<CacheServer>,
    stream: Box<dyn ByteStream>,
    parser: RequestParser,
    session: Session,
    out: BytesMut,
    /// A command that selects the keys was refused. What the client has sent behind it was meant
    /// for other keys.
    is_astray: bool,
}

/// Requests for keys that were not run yet.
#[derive(Default)]
struct Pipeline {
    tasks: Vec<KeyTask>,
    /// In their place, for a whole namespace.
    units: Vec<Unit>,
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
        Self {
            server,
            stream,
            parser: RequestParser::default(),
            session,
            out: BytesMut::new(),
            is_astray: false,
        }
    }

    /// Serves the client until it disconnects or breaks the protocol.
    pub(super) async fn run(mut self) -> io::Result<()> {
        let mut has_filled_buffer = false;
        loop {
            self.session.refresh(&self.server);
            self.parser.is_whole = self.session.scope.whole.is_some();
            self.parser.is_stranger = self.session.check_access(&self.server, &[]).is_err();
            self.session.record.set_stranger(self.parser.is_stranger);
            // A login changes the limits for what follows it.
            let most = if self.parser.is_stranger { 1 } else { PIPELINE_MAX };
            let (requests, broken) = self.take_requests(most);
            let may_have_more = requests.len() == most;
            if !requests.is_empty() && !self.session.is_closing {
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
                self.is_astray &= has_filled_buffer || !buffer.is_empty();
                if buffer.is_empty() && buffer.capacity() > 4 * READ_BYTES {
                    // After a large request.
                    *buffer = BytesMut::new();
                }
                buffer.reserve(READ_BYTES);
                if self.stream.read_buf(buffer).await? == 0 {
                    return Ok(());
                }
                has_filled_buffer = buffer.len() == buffer.capacity();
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
        let (mut pipeline, now_unix_ms) = (Pipeline::default(), Runtime::unix_time_ms() as i64);
        pipeline.requests.reserve(requests.len());
        if self.session.scope.whole.is_none() {
            pipeline.tasks.reserve(requests.len());
        }
        for request in requests {
            let mut admitted = self.admit(request);
            let has_all_slots = self.session.scope.whole.is_none() && self.session.scope.slots.is_none();
            if let (true, Ok((info, words))) = (has_all_slots, &mut admitted)
                && let Some(task) = KeyTask::plain_get(info.name, words)
            {
                pipeline.requests.push(Ok((1, Joined::One)));
                pipeline.tasks.push(task);
                continue;
            }
            let taken = match admitted {
                Ok((info, words)) if self.session.scope.whole.is_some() => {
                    self.take_whole(info, words, &mut pipeline).await?
                }
                Ok((info, words)) => match self.plan(info.name, &words[1..], now_unix_ms) {
                    Ok(Some(KeyPlan { tasks, joined })) => {
                        pipeline.requests.push(Ok((tasks.len(), joined)));
                        pipeline.tasks.extend(tasks);
                        continue;
                    }
                    Ok(None) => self.take_alone(info, &words, &mut pipeline).await?,
                    Err(error) => Err(error),
                },
                Err(error) => Err(error),
            };
            pipeline
                .requests
                .extend(taken.inspect_err(|_| self.session.transaction.fail()).unwrap_or_else(Some).map(Err));
            if self.session.is_closing {
                break;
            }
        }
        self.run_pipeline(&mut pipeline).await
    }

    /// The command of a request, if the client may send it now. The error is the reply otherwise.
    fn admit(&mut self, request: Request) -> Result<(&'static CommandInfo, Vec<Bytes>), Reply> {
        let Request::Command(words) = request else {
            return Err(Reply::error(format!(
                "a command has at most {} bytes: split it",
                self.parser.bytes_max()
            )));
        };
        let info = commands::find(&words).inspect_err(|_| self.note_missing(&words[0]));
        let checked = info.and_then(|info| self.check(info, &words).map(|()| info));
        self.is_astray |= checked.is_err() && self.session.scope.whole.is_none() && selects_keys(&words);
        checked.map(|info| (info, words))
    }

    fn check(&mut self, info: &CommandInfo, words: &[Bytes]) -> Result<(), Reply> {
        if !may_come_first(info.name) {
            self.session.check_access(&self.server, words)?;
        }
        let needs_whole = || {
            Reply::error(format!(
                "{} needs a whole namespace: `longshore cache ns create NAME --whole` (see docs/guides/redis.md)",
                info.name.to_uppercase()
            ))
        };
        let transaction = &mut self.session.transaction;
        match info.name {
            _ if self.is_astray && info.uses_keys() => {
                Err(Reply::error("not run: it was sent behind a refused SELECT, AUTH or LONGSHORE NS"))
            }
            _ if self.session.scope.whole.is_some() => Ok(()),
            "quit" | "reset" => Ok(()),
            // Clients send a transaction at once, so what follows MULTI must not run by itself.
            "multi" => {
                transaction.open();
                Err(needs_whole())
            }
            "exec" => Err(transaction.close().err().unwrap_or_else(needs_whole)),
            "discard" => Err(transaction.discard().unwrap_or_else(|error| error)),
            _ if transaction.is_open() => Err(Reply::error("not run: MULTI was refused; send DISCARD")),
            _ if info.needs_whole => Err(needs_whole()),
            _ => Ok(()),
        }
    }

    /// Answers a command that may change how the requests after it are understood.
    async fn take_alone(
        &mut self,
        info: &CommandInfo,
        words: &[Bytes],
        pipeline: &mut Pipeline,
    ) -> io::Result<Result<Option<Reply>, Reply>> {
        Box::pin(self.run_pipeline(pipeline)).await?;
        let reply = Box::pin(self.alone(info.name, &words[1..])).await;
        self.is_astray |= selects_keys(words) && matches!(reply, Reply::Error(_));
        self.session.refresh(&self.server);
        self.reply(&reply).await.map(|()| Ok(None))
    }

    /// `None`: the command is not for single keys.
    fn plan(
        &self,
        name: &'static str,
        arguments: &[Bytes],
        now_unix_ms: i64,
    ) -> Result<Option<KeyPlan>, Reply> {
        let scope = &self.session.scope;
        let Some(mut plan) =
            KeyPlan::parse(name, &scope.namespace, arguments, (now_unix_ms, scope.is_upgraded))?
        else {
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
            "flushdb" | "flushall" => runner.flush(scope, arguments).await,
            "watch" => self.watch(arguments).await,
            "wait" | "waitaof" if let Some(record) = &scope.whole => runner.wait_in_whole(record, arguments),
            "wait" => runner.wait(scope, arguments).await,
            "waitaof" => runner.wait_for_disks(scope, arguments).await,
            _ => Err(Reply::error(format!("unknown command '{name}'"))),
        };
        reply.unwrap_or_else(|error| error)
    }

    /// Runs the tasks, and writes the replies.
    async fn run_pipeline(&mut self, pipeline: &mut Pipeline) -> io::Result<()> {
        if !pipeline.units.is_empty() {
            return self.run_units(std::mem::take(pipeline)).await.map(drop);
        }
        let Pipeline { tasks, requests, .. } = std::mem::take(pipeline);
        let mut run = match tasks.is_empty() {
            true => Run::default(),
            false => self.server.runner().start(&self.session.scope, tasks).await,
        };
        for request in requests {
            let reply = match request {
                Ok((_, Joined::One)) if let Some(reply) = run.next_if_complete() => {
                    self.reply_one(reply).await?;
                    continue;
                }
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

/// Whether a request chooses the namespace or the database.
fn selects_keys(words: &[Bytes]) -> bool {
    let has =
        |at: usize, word: &str| words.get(at).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()));
    match words[0].to_ascii_lowercase().as_slice() {
        b"select" | b"auth" => true,
        b"hello" => (2..words.len()).any(|at| has(at, "auth")),
        b"longshore" => has(1, "ns"),
        _ => false,
    }
}
