//! Redis clients. They speak its protocol to the cache of a host, and move between hosts.

use std::sync::Arc;
use std::time::Duration;

use longshore_api::types::{EvictionPolicy, NamespaceCreate, OnQuorumLoss, ReadConsistency};
use longshore_core::Runtime;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio_util::sync::CancellationToken;

use super::resp::{Command, Connection, Reply, command};
use crate::observation::cache::{Answer, CacheCall, LARGE_BYTES, Op, SHARE_BYTES, Space};
use crate::observation::{Seen, Serial};
use crate::plan::{CacheLoad, HostId};
use crate::world::World;
use crate::{random, runtime};

/// Keys of each kind: few, so that clients conflict. In [`Space::Merged`], the counters follow the
/// registers.
const KEYS: u64 = 3;
/// Short, so that a run has many writes without a quorum.
const WRITE_TIMEOUT_MS: u64 = 1_000;
const REPLY_TIMEOUT: Duration = Duration::from_secs(4);
const TTL_MS: u64 = 2_000;
/// Large keys that a client writes at once, and how often it does. Together they exceed the limit.
const BURST: u64 = 8;
const BURSTS: u32 = 2;

/// Gives the namespaces their settings, and waits until all hosts have them.
pub async fn create_namespaces(world: &World) -> Result<(), String> {
    if world.plan.load.transactions.is_some() {
        super::transactions::create_namespace(world).await?;
    }
    for space in Space::ALL.into_iter().filter(|_| world.plan.load.cache.is_some()) {
        let usual = NamespaceCreate { write_timeout_ms: Some(WRITE_TIMEOUT_MS), ..Default::default() };
        let usual = NamespaceCreate {
            max_bytes: Some(SHARE_BYTES * u64::from(world.plan.fleet.groups().get())),
            ..usual
        };
        let request = match space {
            Space::Strong => NamespaceCreate { consistency: ReadConsistency::Strong, encrypt: true, ..usual },
            Space::Brief => NamespaceCreate { consistency: ReadConsistency::Strong, ..usual },
            Space::Session => usual,
            Space::Merged => NamespaceCreate {
                consistency: ReadConsistency::Eventual,
                on_quorum_loss: OnQuorumLoss::Accept,
                ..usual
            },
            Space::Full => {
                NamespaceCreate { eviction: Some(EvictionPolicy::Lru), compress: Some(false), ..usual }
            }
        };
        let client = world.client(1).ok_or("the first host is down")?;
        client.create_namespace(space.name(), &request).await.map_err(|error| error.to_string())?;
    }
    for client in world.healthy().into_iter().filter_map(|host| world.client(host)) {
        if world.plan.load.cache.is_some() {
            client.inspect_namespace(Space::Brief.name()).await.map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

/// Reads all registers and counters through each healthy host.
pub(super) async fn read_everything(world: &Arc<World>) {
    for host in world.healthy().into_iter().filter(|_| world.plan.load.cache.is_some()) {
        let mut client = CacheClient { host, ..CacheClient::new(world, "last") };
        for (space, keys) in [(Space::Strong, KEYS), (Space::Session, KEYS), (Space::Merged, 2 * KEYS)] {
            for key in 0..keys {
                client.call(space, key, Op::LastGet).await;
            }
        }
    }
}

pub(super) struct CacheClient {
    world: Arc<World>,
    random: SmallRng,
    host: HostId,
    session: u64,
    /// The token with which the session continues on the next connection.
    token: Option<Vec<u8>>,
    connection: Option<Connection>,
    bursts: u32,
    /// The last keys of [`Space::Brief`] and [`Space::Full`] that this client wrote.
    brief: Vec<u64>,
    large: u64,
}

impl CacheClient {
    pub(super) fn new(world: &Arc<World>, name: &str) -> Self {
        let mut random = random::stream(world.plan.seed, &format!("choices of {name}"));
        let (host, session) = (random.random_range(1..=world.host_count()), world.recorder.next_call());
        let (token, connection, bursts, brief, large) = Default::default();
        Self { world: Arc::clone(world), random, host, session, token, connection, bursts, brief, large }
    }

    pub(super) async fn run(mut self, load: CacheLoad, stop: CancellationToken) {
        let healed_ns = runtime::global_ns() + self.world.plan.fault_ms * 1_000_000;
        while !stop.is_cancelled() {
            runtime::sleep_global(random::draw(&mut self.random, &load.think)).await;
            let key = self.random.random_range(0..KEYS);
            match self.random.random_range(0..100) {
                0..25 => self.use_register(Space::Strong, key).await,
                25..50 => self.use_session(key).await,
                // A later write would hide a wrong merge.
                50..70 if runtime::global_ns() >= healed_ns => {
                    _ = self.call(Space::Merged, key, Op::Get).await
                }
                50..70 => self.use_register(Space::Merged, key).await,
                70..80 => _ = self.call(Space::Merged, KEYS + key, Op::Incr).await,
                80..90 => self.use_brief().await,
                90..95 if load.fills => self.fill().await,
                _ => self.move_on().await,
            }
        }
    }

    async fn use_register(&mut self, space: Space, key: u64) {
        let op = match self.random.random_range(0..10) {
            0..5 => Op::Get,
            5..9 => Op::Set(self.world.recorder.next_serial()),
            _ => Op::Del,
        };
        self.call(space, key, op).await;
    }

    /// Often reads right after its write, also on another host, since followers lag only briefly.
    async fn use_session(&mut self, key: u64) {
        if self.random.random_bool(0.5)
            && let Answer::Number(sum) = self.call(Space::Session, key, Op::Incr).await
        {
            match self.random.random_range(0..6) {
                0 => self.move_on().await,
                1 => {
                    self.call(Space::Session, key, Op::Wait(sum)).await;
                    self.move_without_token();
                }
                _ => {}
            }
        }
        self.call(Space::Session, key, Op::Get).await;
    }

    async fn use_brief(&mut self) {
        if self.brief.is_empty() || self.random.random_bool(0.3) {
            let key = self.world.recorder.next_serial();
            self.brief.push(key);
            self.call(Space::Brief, key, Op::SetBrief(TTL_MS)).await;
            self.move_on().await;
        }
        let back = self.random.random_range(1..=self.brief.len().min(4));
        self.call(Space::Brief, self.brief[self.brief.len() - back], Op::Get).await;
    }

    async fn fill(&mut self) {
        if self.bursts < BURSTS {
            self.bursts += 1;
            for _ in 0..BURST {
                self.large = self.world.recorder.next_serial();
                self.call(Space::Full, self.large, Op::Set(self.large)).await;
            }
        }
        self.call(Space::Full, 0, Op::Count).await;
        self.call(Space::Full, self.large, Op::Get).await;
    }

    /// Continues the session on another host, if this one still hands out its token.
    async fn move_on(&mut self) {
        let (session, replies) = (self.session, self.send(Space::Session, command("LONGSHORE TOKEN")).await);
        self.move_without_token();
        if let Some(Reply::Text(token)) = replies {
            (self.session, self.token) = (session, Some(token));
        }
    }

    fn move_without_token(&mut self) {
        self.host = self.random.random_range(1..=self.world.host_count());
        (self.session, self.token, self.connection) = (self.world.recorder.next_call(), None, None);
    }

    /// `None`: there was no reply.
    async fn send(&mut self, space: Space, words: Command) -> Option<Reply> {
        let mut commands = vec![command(&format!("LONGSHORE NS {}", space.name())), words];
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                // Also after the host's node has restarted, which may be before its first read.
                let token =
                    self.token.iter().map(|token| [command("LONGSHORE TOKEN"), vec![token.clone()]].concat());
                commands.splice(..0, [command("LONGSHORE NS session")].into_iter().chain(token));
                let Some(stream) = self.world.dial_cache(self.host) else {
                    return Some(Reply::Error("CLUSTERDOWN the connection was refused".into()));
                };
                Connection::new(stream)
            }
        };
        let mut replies = Runtime::timeout(REPLY_TIMEOUT, connection.pipeline(&commands)).await.ok()?.ok()?;
        self.connection = Some(connection);
        let last = replies.pop();
        replies.into_iter().find(|reply| *reply != Reply::Status).or(last)
    }

    async fn call(&mut self, space: Space, key: u64, op: Op) -> Answer {
        let (recorder, words) = (Arc::clone(&self.world.recorder), self.words(space, key, op));
        let now = || (recorder.next_call(), runtime::global_ns());
        let began = now();
        let answer = match self.send(space, words).await {
            Some(Reply::Status) => Answer::Ok,
            Some(Reply::Nil) => Answer::Nil,
            Some(Reply::List(_)) => Answer::Wrong("a list".into()),
            Some(Reply::Int(number)) => Answer::Number(number),
            Some(Reply::Text(text)) => serial_of(space, &text),
            Some(Reply::Error(text)) if text.starts_with("CLUSTERDOWN") => Answer::Unavailable,
            Some(Reply::Error(text)) if !text.contains("outcome unknown") => Answer::Wrong(text),
            Some(Reply::Error(_)) | None => Answer::Unknown,
        };
        let (session, host) = (self.session, self.host);
        recorder.see(Seen::Cache(CacheCall {
            session,
            host,
            space,
            key,
            op,
            answer: answer.clone(),
            began,
            ended: now(),
        }));
        answer
    }

    fn words(&mut self, space: Space, key: u64, op: Op) -> Command {
        // All large values are in one group.
        let name = if space == Space::Full { format!("{{large}}{key}") } else { format!("k{key}") };
        match op {
            Op::Get | Op::LastGet => command(&format!("GET {name}")),
            Op::Set(serial) => [command(&format!("SET {name}")), vec![value(space, serial)]].concat(),
            Op::SetBrief(ms) if self.random.random_bool(0.5) => command(&format!("SET {name} 1 PX {ms}")),
            // By the clock of the client's host.
            Op::SetBrief(ms) => {
                command(&format!("SET {name} 1 PXAT {}", self.world.unix_ms_at(self.host) + ms))
            }
            Op::Del => command(&format!("DEL {name}")),
            Op::Incr => command(&format!("INCR {name}")),
            Op::Wait(_) => command("WAIT 2 500"),
            Op::Count => command("DBSIZE"),
        }
    }
}

/// Long enough to be compressed.
fn value(space: Space, serial: Serial) -> Vec<u8> {
    let mut value = format!("{serial}.").into_bytes();
    value.resize(if space == Space::Full { LARGE_BYTES } else { 100 }, b'a' + (serial % 26) as u8);
    value
}

/// The number that a text is, or the serial of a value.
fn serial_of(space: Space, text: &[u8]) -> Answer {
    let digits = text.split(|byte| *byte == b'.').next().unwrap_or_default();
    match std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()) {
        Some(number) if digits == text || text == value(space, number) => Answer::Number(number),
        _ => Answer::Wrong(format!("a value of {} bytes that no client wrote", text.len())),
    }
}
