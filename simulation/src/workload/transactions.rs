//! Clients of a whole namespace. Each write appends its serial to a chain, in three keys at once:
//! it counts in `count`, replaces `last`, and joins the set `all`. So each reply tells a place in
//! one order.

use std::sync::Arc;
use std::time::Duration;

use longshore_api::types::NamespaceCreate;
use longshore_core::Runtime;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio_util::sync::CancellationToken;

use super::resp::{Command, Connection, Reply, command};
use crate::observation::cache::{ChainCall, ChainOutcome};
use crate::observation::{Seen, Serial};
use crate::plan::{HostId, TransactionLoad};
use crate::world::World;
use crate::{random, runtime};

const NAMESPACE: &str = "chain";
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Its second argument pads its effects, so that they need several entries of the log.
const SCRIPT: &str =
    "local seen = {redis.call('GET', 'count'), redis.call('GET', 'last'), redis.call('SCARD', 'all')}
    redis.call('INCR', 'count')
    local fields = {} for i = 1, 2 * ARGV[2] do fields[i] = i end
    redis.call('HSET', 'padding', unpack(fields)) redis.call('DEL', 'padding')
    redis.call('SET', 'last', ARGV[1]) redis.call('SADD', 'all', ARGV[1])
    return seen";
const READ: &str = "GET count;GET last;SCARD all";

pub(super) async fn create_namespace(world: &World) -> Result<(), String> {
    let request = NamespaceCreate { whole: true, write_timeout_ms: Some(2_000), ..Default::default() };
    let client = world.client(1).ok_or("the first host is down")?;
    client.create_namespace(NAMESPACE, &request).await.map_err(|error| error.to_string())?;
    for client in world.healthy().into_iter().filter_map(|host| world.client(host)) {
        client.inspect_namespace(NAMESPACE).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Each healthy host must show the whole chain.
pub(super) async fn read_everywhere(world: &Arc<World>) {
    for host in world.healthy().into_iter().filter(|_| world.plan.load.transactions.is_some()) {
        ChainClient { host, ..ChainClient::new(world, "last") }.call(Way::LastRead).await;
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Read,
    LastRead,
    Transaction,
    /// Sets the count that it has read before, under WATCH.
    Optimistic,
    Script {
        padding: u32,
    },
    /// Disconnects before EXEC.
    Vanish,
}

pub(super) struct ChainClient {
    world: Arc<World>,
    random: SmallRng,
    host: HostId,
    connection: Option<Connection>,
}

fn lines(text: &str) -> Vec<Command> {
    text.split(';').map(command).collect()
}

fn number(reply: &Reply) -> Option<u64> {
    match reply {
        Reply::Int(number) => Some(*number),
        Reply::Text(text) => std::str::from_utf8(text).ok()?.parse().ok(),
        other => (*other == Reply::Nil).then_some(0),
    }
}

fn outcome(reply: Option<Reply>) -> ChainOutcome {
    match &reply {
        Some(Reply::List(all))
            if let [count, last, members, ..] = Vec::from_iter(all.iter().map_while(number))[..] =>
        {
            ChainOutcome::Found { count, last, members }
        }
        Some(Reply::Nil) => ChainOutcome::NoEffect,
        Some(Reply::Error(text)) if text.starts_with("CLUSTERDOWN") => ChainOutcome::NoEffect,
        Some(Reply::Error(text)) if text.contains("outcome unknown") => ChainOutcome::Unknown,
        None => ChainOutcome::Unknown,
        Some(other) => ChainOutcome::Wrong(format!("{other:?}")),
    }
}

impl ChainClient {
    pub(super) fn new(world: &Arc<World>, name: &str) -> Self {
        let mut random = random::stream(world.plan.seed, &format!("choices of {name}"));
        Self {
            world: Arc::clone(world),
            host: random.random_range(1..=world.host_count()),
            random,
            connection: None,
        }
    }

    pub(super) async fn run(mut self, load: TransactionLoad, stop: CancellationToken) {
        while !stop.is_cancelled() {
            runtime::sleep_global(random::draw(&mut self.random, &load.think)).await;
            let way = match self.random.random_range(0..100) {
                0..30 => Way::Read,
                30..50 => Way::Transaction,
                50..70 => Way::Optimistic,
                70..72 => Way::Script { padding: 2_500 },
                72..92 => Way::Script { padding: 1 },
                _ => Way::Vanish,
            };
            self.call(way).await;
        }
    }

    /// The reply to the last command. `None`: there was none.
    async fn send(&mut self, mut commands: Vec<Command>) -> Option<Reply> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                commands.insert(0, command(&format!("LONGSHORE NS {NAMESPACE}")));
                Connection::new(self.world.dial_cache(self.host)?)
            }
        };
        let mut replies = Runtime::timeout(REPLY_TIMEOUT, connection.pipeline(&commands)).await.ok()?.ok()?;
        self.connection = Some(connection);
        replies.pop()
    }

    async fn attempt(&mut self, way: Way, serial: Serial) -> ChainOutcome {
        let append = format!("MULTI;{READ};SET last {serial};SADD all {serial}");
        let commands = match way {
            Way::Read | Way::LastRead => lines(&format!("MULTI;{READ};EXEC")),
            Way::Transaction => lines(&format!("{append};INCR count;EXEC")),
            Way::Optimistic => {
                match self.send(lines("WATCH count;GET count")).await.as_ref().and_then(number) {
                    Some(count) => lines(&format!("{append};SET count {};EXEC", count + 1)),
                    None => return ChainOutcome::NoEffect,
                }
            }
            Way::Script { padding } => vec![
                [command("EVAL"), vec![SCRIPT.into()], command(&format!("0 {serial} {padding}"))].concat(),
            ],
            Way::Vanish => {
                self.send(lines(&append)).await;
                (self.connection, self.host) = (None, self.random.random_range(1..=self.world.host_count()));
                return ChainOutcome::NoEffect;
            }
        };
        outcome(self.send(commands).await)
    }

    async fn call(&mut self, way: Way) {
        let recorder = Arc::clone(&self.world.recorder);
        let (serial, began, host) = (recorder.next_serial() + 1, recorder.next_call(), self.host);
        let outcome = match self.attempt(way, serial).await {
            ChainOutcome::NoEffect | ChainOutcome::Unknown if way == Way::LastRead => {
                ChainOutcome::Wrong("no answer after all faults have ended".to_owned())
            }
            other => other,
        };
        let appends = (!matches!(way, Way::Read | Way::LastRead)).then_some(serial);
        recorder.see(Seen::Chain(ChainCall { host, appends, outcome, began, ended: recorder.next_call() }));
    }
}
