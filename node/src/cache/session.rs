//! The state of a connection, and the commands that change or show it.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use longshore_core::FormatLevel;
use longshore_model::control::{Consistency, WholeRecord};
use longshore_model::keys::limits::check_namespace;
use longshore_model::projects::cache_name;
use longshore_redis::arguments::{integer, quoted, unknown_subcommand, wrong_number};
use longshore_redis::reply::{OK, Reply};
use zeroize::Zeroizing;

use super::about;
use super::failure::failure;
use super::login::Login;
use super::plan::refusal;
use super::runner::Runner;
use super::scope::Scope;
use super::server::{CacheServer, ClientRecord};
use super::session_token;
use super::transaction::Transaction;
use crate::fleet::membership::formats::known_by_all;

/// The namespace of clients that name none, as Redis calls its first user.
const DEFAULT_NAMESPACE: &str = "default";
/// Longest name that a client may give its connection. A token of a session fits into it.
const NAME_BYTES_MAX: usize = 8 << 10;
/// A client with such a name continues the session of the token that follows.
const TOKEN_PREFIX: &[u8] = b"ls1.";

/// The state that a Redis client builds up on its connection.
pub(super) struct Session {
    pub(super) record: Arc<ClientRecord>,
    pub(super) is_resp3: bool,
    pub(super) scope: Scope,
    /// Who the client is. `None`: it has not logged in.
    access: Option<Box<dyn Login>>,
    /// A container of a project has given the service's password, or needs none.
    is_admitted: bool,
    /// These two are for whole namespaces.
    pub(super) database: u8,
    pub(super) transaction: Transaction,
    /// The versions of the control state, the failure detector and the routes that `scope` is from.
    refreshed: Option<(u64, u64, u64)>,
    /// Subscriptions, which never deliver a message.
    subscriptions: i64,
    pub(super) is_closing: bool,
}

impl Session {
    pub(super) fn new(server: &CacheServer, record: Arc<ClientRecord>) -> Self {
        let own = record.tenant.as_ref().map(|it| cache_name(&it.project, &it.service));
        let scope = server.runner().scope(own.as_deref().unwrap_or(DEFAULT_NAMESPACE));
        Self {
            is_admitted: record.tenant.as_ref().is_some_and(|it| server.admits(it, None)),
            database: 0,
            transaction: Transaction::default(),
            record,
            is_resp3: false,
            scope,
            access: None,
            refreshed: None,
            subscriptions: 0,
            is_closing: false,
        }
    }

    /// Takes in changes of the namespace's settings, and of the nodes that serve the slots.
    pub(super) fn refresh(&mut self, server: &CacheServer) {
        let Runner { core, router, wholes, .. } = server.runner();
        let versions = Some((core.group.version(), core.monitor.version(), server.hosting.routes_version()));
        if std::mem::replace(&mut self.refreshed, versions) != versions {
            self.scope.rules = router.rules(&self.scope.namespace);
            self.scope.slots = server.slot_map(self.record.door);
            self.scope.is_upgraded =
                router.knows(FormatLevel::V0_22) || core.group.with_state(known_by_all) >= FormatLevel::V0_22;
            let was_whole =
                std::mem::replace(&mut self.scope.whole, wholes.record(&self.scope.namespace)).is_some();
            // Its client then connects to what has taken the place of the cache.
            self.is_closing |= was_whole && self.scope.whole.is_none()
                || self.record.tenant.as_ref().is_some_and(|it| server.route_of(it).is_none());
        }
    }

    fn select(&mut self, server: &CacheServer, namespace: &str) -> Result<(), Reply> {
        self.check_door(server.runner().wholes.record(namespace).as_ref())?;
        if *self.scope.namespace != *namespace {
            (self.database, self.transaction) = Default::default();
        }
        let Scope { written, reads_any_slot, .. } = self.scope.clone();
        self.scope = Scope { written, reads_any_slot, ..server.runner().scope(namespace) };
        self.refreshed = None;
        Ok(())
    }

    fn check_door(&self, whole: Option<&WholeRecord>) -> Result<(), Reply> {
        match whole.map(|it| &it.project) {
            Some(Some(project)) => Err(Reply::Error(format!(
                "NOPERM only the containers of the project {project} reach this namespace"
            ))),
            Some(None) if self.record.door.is_cluster => {
                Err(Reply::error("a whole namespace is no cluster: connect to the port of --cache"))
            }
            _ => Ok(()),
        }
    }

    fn must_log_in(&self, server: &CacheServer) -> bool {
        match self.record.tenant {
            Some(_) => !self.is_admitted,
            None => self.access.is_none() && server.needs_login(self.record.door),
        }
    }

    /// Whether the client may use the keys of its namespace, or of the one that `command` selects.
    ///
    /// # Errors
    /// In Redis's words, after which clients log in.
    pub(super) fn check_access(&self, server: &CacheServer, command: &[Bytes]) -> Result<(), Reply> {
        let wanted = || match command {
            [name, verb, other]
                if name.eq_ignore_ascii_case(b"longshore") && verb.eq_ignore_ascii_case(b"ns") =>
            {
                namespace(other)
            }
            _ => Ok(&*self.scope.namespace),
        };
        match &self.access {
            None if self.must_log_in(server) => Err(Reply::Error("NOAUTH Authentication required.".into())),
            None if self.record.tenant.is_some() => Ok(()),
            // It may have become whole since the client has selected it.
            _ if let Err(error) = self.check_door(self.scope.whole.as_ref()) => Err(error),
            None => Ok(()),
            Some(access) => access.check(wanted()?).map_err(|error| Reply::Error(format!("NOPERM {error}"))),
        }
    }

    /// Executes a command on the connection or the server. `None`: it is none.
    pub(super) async fn execute(
        &mut self,
        server: &CacheServer,
        name: &str,
        arguments: &[Bytes],
    ) -> Option<Reply> {
        let reply = match name {
            "ping" | "echo" => longshore_redis::commands::echo(arguments),
            "quit" => {
                self.is_closing = true;
                Ok(OK)
            }
            "hello" => self.hello(server, arguments).await,
            "auth" => match arguments {
                [password] => self.log_in(server, DEFAULT_NAMESPACE.as_bytes(), password).await.map(|()| OK),
                [user, password] => self.log_in(server, user, password).await.map(|()| OK),
                _ => Err(longshore_redis::arguments::syntax_error()),
            },
            "reset" => {
                *self = Self::new(server, Arc::clone(&self.record));
                self.record.set_name(String::new());
                Ok(Reply::Status("RESET"))
            }
            "select" if arguments[0] == "0" => Ok(OK),
            "select" => integer(&arguments[0]).and(Err(Reply::error("DB index is out of range"))),
            "readonly" | "readwrite" => {
                self.scope.reads_any_slot = name == "readonly";
                Ok(OK)
            }
            "subscribe" | "psubscribe" | "unsubscribe" | "punsubscribe" => {
                Ok(self.subscribe(name, arguments))
            }
            "client" => self.client(server, arguments),
            "longshore" if self.record.tenant.is_some() => {
                Err(Reply::Error("NOPERM a container has only the namespace of its service".into()))
            }
            "longshore" => self.longshore(server, arguments).await,
            "command" => Ok(longshore_redis::commands::describe(arguments, self.scope.whole.is_some())),
            "config" => about::config(&self.scope, arguments),
            "info" => Ok(about::info(server, self.record.door, &self.scope, arguments).await),
            "cluster" if self.record.door.is_cluster => match &self.scope.slots {
                Some(map) => super::cluster::cluster(map, arguments),
                None => {
                    Err(Reply::Error("CLUSTERDOWN this node has not received the ring's record yet".into()))
                }
            },
            "cluster" => Err(Reply::error("This instance has cluster support disabled")),
            _ => return None,
        };
        Some(reply.unwrap_or_else(|error| error))
    }

    /// `HELLO [2|3 [AUTH user password] [SETNAME name]]`.
    async fn hello(&mut self, server: &CacheServer, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let (mut is_resp3, mut login, mut name) = (self.is_resp3, None, None);
        let mut options: &[Bytes] = &[];
        if let Some((version, rest)) = arguments.split_first() {
            is_resp3 = match version.as_ref() {
                b"2" => false,
                b"3" => true,
                _ => return Err(Reply::Error("NOPROTO unsupported protocol version".into())),
            };
            options = rest;
        }
        while let Some(option) = options.first() {
            match (option.to_ascii_lowercase().as_slice(), options) {
                (b"auth", [_, user, password, rest @ ..]) => {
                    login = Some((user, password));
                    options = rest;
                }
                (b"setname", [_, text, rest @ ..]) => {
                    name = Some(text);
                    options = rest;
                }
                _ => return Err(Reply::error(format!("Syntax error in HELLO option '{}'", quoted(option)))),
            }
        }
        if let Some((user, password)) = login {
            self.log_in(server, user, password).await?;
        } else if self.must_log_in(server) {
            return Err(Reply::Error(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> \
                 AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol \
                 version at the same time"
                    .into(),
            ));
        }
        if let Some(name) = name {
            self.set_name(server, name)?;
        }
        self.is_resp3 = is_resp3;
        let field = |name: &str, value: Reply| (Reply::text(name), value);
        Ok(Reply::Map(vec![
            field("server", Reply::text("redis")),
            field("version", Reply::text(about::REDIS_VERSION)),
            field("proto", Reply::Int(if is_resp3 { 3 } else { 2 })),
            field("id", Reply::Int(self.record.id as i64)),
            field("mode", Reply::text(about::mode(self.record.door.is_cluster))),
            field("role", Reply::text("master")),
            field("modules", Reply::List(Vec::new())),
        ]))
    }

    /// The user's name selects the namespace, and the password is an access token. Without users,
    /// any password will do, as for Redis's own users without a password.
    async fn log_in(&mut self, server: &CacheServer, user: &[u8], password: &[u8]) -> Result<(), Reply> {
        if let Some(tenant) = &self.record.tenant {
            let is_right = server.admits(tenant, Some(password));
            self.is_admitted |= is_right;
            return is_right.then_some(()).ok_or_else(|| {
                Reply::Error("WRONGPASS invalid username-password pair or user is disabled.".into())
            });
        }
        let wrong = |why: String| Reply::Error(format!("WRONGPASS invalid username-password pair: {why}"));
        let namespace = namespace(user).map_err(|_| {
            wrong(format!("{:?} is not the name of a namespace, which the username selects", quoted(user)))
        })?;
        if server.needs_login(self.record.door) {
            let token =
                std::str::from_utf8(password).map_err(|_| wrong("the password is no token".into()))?;
            let token = Zeroizing::new(token.to_owned());
            let access = server.logins().log_in(self.record.ip, token).await;
            self.access = Some(access.map_err(|error| wrong(error.message))?);
        }
        self.select(server, namespace)
    }

    /// `LONGSHORE NS name`, `LONGSHORE READ level`, `LONGSHORE TOKEN [token]`, `LONGSHORE AGE`.
    async fn longshore(&mut self, server: &CacheServer, arguments: &[Bytes]) -> Result<Reply, Reply> {
        match (arguments[0].to_ascii_lowercase().as_slice(), &arguments[1..]) {
            (b"ns", [name]) => {
                self.select(server, namespace(name)?)?;
            }
            (b"read", [level]) => {
                self.scope.chosen = Some(match level.to_ascii_lowercase().as_slice() {
                    b"strong" => Consistency::Strong,
                    b"session" => Consistency::Session,
                    b"eventual" => Consistency::Eventual,
                    _ => return Err(Reply::error("the levels are strong, session and eventual")),
                });
            }
            (b"token", []) => {
                let groups = server.runner().router.groups().map_err(|error| failure(&error))?;
                let token = session_token::encode(server.fleet(), groups.groups(), &self.scope.floors);
                return Ok(Reply::text(token));
            }
            (b"token", [token]) => self.go_on(server, token)?,
            (b"age", []) => return server.runner().age().await,
            (b"ns" | b"read" | b"token" | b"age", _) => return Err(wrong_number("longshore")),
            _ => return Err(unknown_subcommand("longshore", &arguments[0])),
        }
        Ok(OK)
    }

    fn client(&mut self, server: &CacheServer, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let (subcommand, rest) = (&arguments[0], &arguments[1..]);
        match (subcommand.to_ascii_lowercase().as_slice(), rest) {
            (b"setname", [name]) => self.set_name(server, name).map(|()| OK),
            (b"getname", []) => Ok(Some(self.record.name())
                .filter(|name| !name.is_empty())
                .map_or(Reply::Nothing, Reply::text)),
            (b"setinfo", [what, text]) => self.set_library(what, text).map(|()| OK),
            (b"no-evict" | b"no-touch", [_]) => Ok(OK),
            (b"id", []) => Ok(Reply::Int(self.record.id as i64)),
            (b"info", []) => Ok(Reply::text(self.record.describe() + "\n")),
            (b"list", [filter, ids @ ..]) if filter.eq_ignore_ascii_case(b"id") => {
                let ids: BTreeSet<i64> = ids.iter().map(|id| integer(id)).collect::<Result<_, _>>()?;
                Ok(Reply::text(server.list_clients(&self.record, |id| ids.contains(&id.cast_signed()))))
            }
            (b"list", _) => Ok(Reply::text(server.list_clients(&self.record, |_| true))),
            (b"tracking", _) => {
                Err(Reply::error("client tracking is not supported; use a Redis container for that"))
            }
            (b"setname" | b"getname" | b"setinfo" | b"no-evict" | b"no-touch" | b"id" | b"info", _) => {
                let name = String::from_utf8_lossy(subcommand).to_lowercase();
                Err(wrong_number(&format!("client|{name}")))
            }
            _ => Err(unknown_subcommand("client", subcommand)),
        }
    }

    /// Continues the session of a token.
    fn go_on(&self, server: &CacheServer, token: &[u8]) -> Result<(), Reply> {
        session_token::apply(token, server.fleet(), &self.scope.floors).map_err(Reply::error)
    }

    fn set_name(&mut self, server: &CacheServer, name: &[u8]) -> Result<(), Reply> {
        // For frameworks that know no other command.
        if let Some(token) = name.strip_prefix(TOKEN_PREFIX) {
            self.go_on(server, token)?;
        }
        self.record.set_name(one_word("Client names", name)?);
        Ok(())
    }

    fn set_library(&self, what: &[u8], text: &[u8]) -> Result<(), Reply> {
        let fields = ["lib-name", "lib-ver"];
        let at = fields.iter().position(|field| what.eq_ignore_ascii_case(field.as_bytes()));
        let at = at.ok_or_else(|| Reply::error("Unrecognized option; use LIB-NAME or LIB-VER"))?;
        self.record.library.lock()[at] = one_word(fields[at], text)?;
        Ok(())
    }

    /// Confirms each subscription, as some clients need it to connect.
    fn subscribe(&mut self, name: &str, channels: &[Bytes]) -> Reply {
        let ends = name.ends_with("unsubscribe");
        let mut confirm = |channel: Reply| {
            self.subscriptions = (self.subscriptions + if ends { -1 } else { 1 }).max(0);
            Reply::Push(vec![Reply::text(name), channel, Reply::Int(self.subscriptions)])
        };
        match channels {
            [] => confirm(Reply::Nothing),
            // More than one channel has more than one confirmation.
            channels => {
                Reply::Several(channels.iter().map(|name| confirm(Reply::Text(name.clone()))).collect())
            }
        }
    }
}

fn namespace(name: &[u8]) -> Result<&str, Reply> {
    let name = std::str::from_utf8(name).map_err(|_| Reply::error("the name of a namespace is ASCII"))?;
    check_namespace(name).map_err(|error| refusal(&error))?;
    Ok(name)
}

/// Checks a text that `CLIENT LIST` shows.
fn one_word(what: &str, text: &[u8]) -> Result<String, Reply> {
    let is_plain = text.len() <= NAME_BYTES_MAX && text.iter().all(u8::is_ascii_graphic);
    let word = std::str::from_utf8(text).ok().filter(|_| is_plain).map(str::to_owned);
    word.ok_or_else(|| Reply::error(format!("{what} cannot contain spaces, newlines or special characters.")))
}
