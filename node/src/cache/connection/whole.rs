//! The requests of a connection to a whole namespace.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use longshore_core::{Blob, Instant};
use longshore_redis::arguments::database;
use longshore_redis::commands::{CommandInfo, missing};
use longshore_redis::reply::{OK, Reply};
use longshore_redis::{Step, Unit, Words, Work};

use super::{Connection, Pipeline};
use crate::cache::failure::{outcome, whole_failure};
use crate::cache::plan::Joined;
use crate::cache::transaction::Summary;
use crate::telemetry::counters::KeyVerb;

/// StackExchange.Redis does not connect without this subscription, and needs no message of it.
const CONFIGURATION_CHANNEL: &str = "__Booksleeve_MasterChanged";

impl Connection {
    /// Returns the reply, unless the command has become a part of the pipeline.
    pub(super) async fn take_whole(
        &mut self,
        info: &CommandInfo,
        words: Vec<Bytes>,
        pipeline: &mut Pipeline,
    ) -> io::Result<Result<Option<Reply>, Reply>> {
        let transaction = &mut self.session.transaction;
        let reply = match (info.name, transaction.is_open()) {
            ("subscribe" | "psubscribe", _) if words[1..] != [CONFIGURATION_CHANNEL] => {
                self.note_missing(&words[0]);
                Err(missing(&words[0]).map_or(OK, |it| it.error()))
            }
            // As in Redis, the transaction goes on.
            ("multi", true) => Ok(Reply::error("MULTI calls can not be nested")),
            ("watch", true) => Ok(Reply::error("WATCH inside MULTI is not allowed")),
            ("multi", false) => {
                transaction.open();
                Ok(OK)
            }
            ("discard", _) => transaction.discard(),
            ("exec", _) => return self.exec(pipeline).await,
            ("auth" | "hello" | "longshore", true) => {
                Err(Reply::error("Command not allowed inside a transaction"))
            }
            (name, true) if !matches!(name, "quit" | "reset") => Box::pin(self.enqueue(info, words)).await,
            ("unwatch", _) => {
                *transaction = Default::default();
                Ok(OK)
            }
            ("select", _) => database(&words[1]).map(|it| self.session.database = it).map(|()| OK),
            (name, _) if info.uses_keys() || name == "time" => {
                self.add_unit(Work::Command(Words(words)), info.may_write(), pipeline);
                return Ok(Ok(None));
            }
            _ => return self.take_alone(info, &words, pipeline).await,
        };
        Ok(reply.map(Some))
    }

    /// Lets `health` say that this application needs a real Redis.
    pub(super) fn note_missing(&self, name: &[u8]) {
        let scope = &self.session.scope;
        if let Some(command) = missing(name).filter(|it| it.is_essential() && scope.whole.is_some()) {
            self.server.runner().wholes.note_missing(&scope.namespace, command.name);
        }
    }

    fn add_unit(&self, work: Work, may_write: bool, pipeline: &mut Pipeline) {
        let earlier = pipeline.units.iter_mut().rev().take_while(|it| may_write && !it.keeps_reply);
        earlier.for_each(|it| it.keeps_reply = true);
        let (database, is_resp3) = (self.session.database, self.session.is_resp3);
        pipeline.units.push(Unit { work, database, is_resp3, keeps_reply: may_write });
        pipeline.requests.push(Ok((1, Joined::One)));
    }

    async fn enqueue(&mut self, info: &CommandInfo, words: Vec<Bytes>) -> Result<Reply, Reply> {
        let database = (info.name == "select").then(|| database(&words[1]).ok()).flatten();
        let step = match info.name {
            _ if info.runs_on_leader() => Step::Command(Words(words)),
            "unwatch" => Step::Answered(Blob(OK.encode(false))),
            name => Step::Answered(Blob(self.alone(name, &words[1..]).await.encode(self.session.is_resp3))),
        };
        self.session.transaction.add(step, Summary { may_write: info.may_write(), database })
    }

    async fn exec(&mut self, pipeline: &mut Pipeline) -> io::Result<Result<Option<Reply>, Reply>> {
        let (work, Summary { may_write, database }) = match self.session.transaction.close() {
            Ok(closed) => closed,
            Err(reply) => return Ok(Err(reply)),
        };
        self.add_unit(work, may_write, pipeline);
        if let Some(database) = database
            && let Reply::Encoded(reply) = Box::pin(self.run_units(std::mem::take(pipeline))).await?
            && let [b'*', b'0'..=b'9', ..] = reply[..]
        {
            self.session.database = database;
        }
        Ok(Ok(None))
    }

    pub(super) async fn watch(&mut self, keys: &[Bytes]) -> Result<Reply, Reply> {
        let (session, work) = (&mut self.session, Work::Watch(Words(keys.to_vec())));
        let found = self.server.runner().wholes.work(&session.scope.namespace, session.database, work).await;
        session.transaction.watch(found.map_err(|error| whole_failure(&error)))
    }

    /// Writes each portion of replies before it asks for the next. Returns the last reply.
    pub(super) async fn run_units(
        &mut self,
        Pipeline { mut units, requests, .. }: Pipeline,
    ) -> io::Result<Reply> {
        let (mut replies, mut last) = (Vec::new().into_iter(), OK);
        for request in requests {
            if request.is_ok() && replies.len() == 0 {
                replies = self.next_replies(&mut units).await.into_iter();
            }
            last = request.err().or_else(|| replies.next()).expect("each unit gets a reply");
            self.reply(&last).await?;
        }
        Ok(last)
    }

    async fn next_replies(&mut self, units: &mut Vec<Unit>) -> Vec<Reply> {
        let (server, scope, began) = (Arc::clone(&self.server), &self.session.scope, Instant::now());
        let (count, writes) = (units.len(), units.partition_point(|it| it.keeps_reply));
        let replies =
            match server.runner().wholes.run(&scope.namespace, std::mem::take(units), scope.deadline()).await
            {
                Ok((replies, rest)) => {
                    *units = rest;
                    replies.into_iter().map(|it| Reply::Encoded(it.0)).collect()
                }
                Err(error) => vec![whole_failure(&error); count],
            };
        let took = began.elapsed();
        for (at, reply) in replies.iter().enumerate() {
            let verb = if at < writes { KeyVerb::Set } else { KeyVerb::Get };
            server.runner().core.counters.keys_requested(verb, outcome(reply), took, 1);
        }
        replies
    }
}
