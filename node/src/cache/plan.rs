//! Turns requests for keys into tasks, each for one key.

use std::cmp::Ordering;

use bytes::Bytes;
use longshore_core::Blob;
use longshore_model::keys::limits::{KEY_BYTES_MAX, TTL_MAX_MS, check_key, check_stored_key, check_value};
use longshore_model::keys::{Condition, Expiring, KeyCommand, KeyError, KeyReply, Lifetime, StoredValue};
use longshore_redis::arguments::{ExpireOptions, NewExpiry, SetOptions, decrement, integer, wrong_number};
use longshore_redis::reply::{OK, Reply};

/// What a request does to one key.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct KeyTask {
    pub(super) key: Bytes,
    pub(super) action: Action,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Action {
    Read(View),
    Change(KeyCommand, Shown),
    /// Reads the value, and changes the key if it is still the same.
    Update(Update),
}

/// What a reply shows of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    Value,
    Length,
    Type,
    Exists,
    TtlSeconds,
    TtlMilliseconds,
}

/// How a reply shows that a key was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shown {
    /// `OK`, or nothing.
    Done,
    /// 1, or 0.
    Flag,
    Sum,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Update {
    /// Replies with the old value. Without a lifetime, the new one has expired already.
    Set { value: Bytes, lifetime: Option<Lifetime>, condition: Condition },
    /// Replies with the value.
    Delete,
    /// Replies with the value.
    Retime { ttl_ms: Option<u64> },
    /// Replies with the new length.
    Append(Bytes),
    /// Adds to an encrypted number, which the state machine cannot read. Replies with the sum.
    Add(i64),
}

/// How the replies to the tasks of one request become its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Joined {
    One,
    List,
    Sum,
    /// `OK`, unless one failed.
    Done,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct KeyPlan {
    pub(super) tasks: Vec<KeyTask>,
    pub(super) joined: Joined,
}

impl KeyPlan {
    /// `name`: the command, in lower case, with the right number of arguments. `None`: it is not a
    /// command on single keys.
    pub(super) fn parse(
        name: &'static str,
        namespace: &str,
        arguments: &[Bytes],
        (now_unix_ms, is_upgraded): (i64, bool),
    ) -> Result<Option<Self>, Reply> {
        let parser = Parser { name, namespace, now_unix_ms, is_upgraded };
        let task = |key, action| task(key, action, is_upgraded);
        let joined = match name {
            "mget" => Joined::List,
            "del" | "unlink" | "exists" | "touch" => Joined::Sum,
            "mset" => Joined::Done,
            _ => {
                let Some(key) = arguments.first() else { return Ok(None) };
                let action = parser.action(key, &arguments[1..])?;
                let task = |action| task(key, action);
                let plan = action.map(task).transpose()?;
                return Ok(plan.map(|task| Self { tasks: vec![task], joined: Joined::One }));
            }
        };
        let tasks: Result<Vec<KeyTask>, Reply> = match name {
            "mset" if !arguments.len().is_multiple_of(2) => return Err(wrong_number(name)),
            "mset" => {
                arguments.chunks(2).map(|pair| task(&pair[0], parser.mset(&pair[0], &pair[1]))).collect()
            }
            _ => arguments.iter().map(|key| task(key, parser.of_many(key))).collect(),
        };
        Ok(Some(Self { tasks: tasks?, joined }))
    }
}

impl KeyTask {
    /// The most frequent request, if it needs none of the checks of [`KeyPlan::parse`].
    pub(super) fn plain_get(name: &str, words: &mut Vec<Bytes>) -> Option<Self> {
        let key = words.pop_if(|key| name == "get" && check_key(key).is_ok())?;
        Some(Self { key, action: Action::Read(View::Value) })
    }

    /// The reply if the key is too long to exist, and the task would not create it.
    pub(super) fn certain_miss(&self) -> Option<Reply> {
        match &self.action {
            _ if self.key.len() <= KEY_BYTES_MAX => None,
            Action::Read(view) => Some(view.show(None)),
            Action::Update(Update::Delete | Update::Retime { .. }) => Some(Reply::Nothing),
            Action::Change(KeyCommand::Set { .. } | KeyCommand::Add { .. }, _) | Action::Update(_) => None,
            Action::Change(_, shown) => Some(shown.show(Err(KeyError::NotFound))),
        }
    }

    /// Adapts the task to a namespace with encrypted values.
    pub(super) fn for_encrypted_values(&mut self) {
        if let Action::Change(KeyCommand::Add { by, .. }, _) = self.action {
            self.action = Action::Update(Update::Add(by));
        }
    }
}

fn task(key: &Bytes, action: Action, is_upgraded: bool) -> Result<KeyTask, Reply> {
    let task = KeyTask { key: key.clone(), action };
    if task.certain_miss().is_none() {
        if is_upgraded { check_stored_key(key) } else { check_key(key) }.map_err(|error| refusal(&error))?;
    }
    let value = match &task.action {
        Action::Change(KeyCommand::Set { value, .. }, _) => Some(&value.0),
        Action::Update(Update::Set { value, .. } | Update::Append(value)) => Some(value),
        _ => None,
    };
    value.map_or(Ok(()), |value| check_value(value)).map_err(|error| refusal(&error))?;
    Ok(task)
}

struct Parser<'a> {
    name: &'static str,
    namespace: &'a str,
    now_unix_ms: i64,
    /// Nodes before release 0.22.0 know no empty key, and only lives of 1 ms to ten years.
    is_upgraded: bool,
}

impl Parser<'_> {
    fn set(&self, key: &Bytes, value: &Bytes, lifetime: Lifetime, condition: Condition) -> KeyCommand {
        let (namespace, value) = (self.namespace.to_owned(), Blob(value.clone()));
        KeyCommand::Set { namespace, key: key.to_vec(), value, lifetime, condition }
    }

    fn mset(&self, key: &Bytes, value: &Bytes) -> Action {
        Action::Change(self.set(key, value, Lifetime::Forever, Condition::Always), Shown::Done)
    }

    fn of_many(&self, key: &Bytes) -> Action {
        match self.name {
            "mget" => Action::Read(View::Value),
            "exists" | "touch" => Action::Read(View::Exists),
            _ => self.delete(key),
        }
    }

    fn delete(&self, key: &Bytes) -> Action {
        let (namespace, condition) = (self.namespace.to_owned(), Condition::Always);
        Action::Change(KeyCommand::Delete { namespace, key: key.to_vec(), condition }, Shown::Flag)
    }

    fn add(&self, key: &Bytes, by: i64) -> Action {
        let namespace = self.namespace.to_owned();
        Action::Change(KeyCommand::Add { namespace, key: key.to_vec(), by }, Shown::Sum)
    }

    fn action(&self, key: &Bytes, arguments: &[Bytes]) -> Result<Option<Action>, Reply> {
        Ok(Some(match self.name {
            "get" => Action::Read(View::Value),
            "strlen" => Action::Read(View::Length),
            "type" => Action::Read(View::Type),
            "ttl" => Action::Read(View::TtlSeconds),
            "pttl" => Action::Read(View::TtlMilliseconds),
            "set" | "setex" | "psetex" | "setnx" | "getset" => self.any_set(key, arguments)?,
            "getdel" => Action::Update(Update::Delete),
            "getex" => match self.lifetime(SetOptions::parse(self.name, arguments, self.now_unix_ms)?.expiry)
            {
                Some(Lifetime::Keep) => Action::Read(View::Value),
                Some(Lifetime::Forever) => Action::Update(Update::Retime { ttl_ms: None }),
                Some(Lifetime::ForMs(ms)) => Action::Update(Update::Retime { ttl_ms: Some(ms) }),
                None => Action::Update(Update::Delete),
            },
            "append" => Action::Update(Update::Append(arguments[0].clone())),
            "incr" => self.add(key, 1),
            "decr" => self.add(key, -1),
            "incrby" => self.add(key, integer(&arguments[0])?),
            "decrby" => self.add(key, decrement(&arguments[0])?),
            "persist" => {
                let (namespace, key) = (self.namespace.to_owned(), key.to_vec());
                let when = Expiring::AtSomeTime;
                Action::Change(KeyCommand::Retime { namespace, key, ttl_ms: None, when }, Shown::Flag)
            }
            "expire" | "pexpire" | "expireat" | "pexpireat" => self.expire(key, arguments)?,
            _ => return Ok(None),
        }))
    }

    /// 0: the moment has come.
    fn life_ms(&self, unix_ms: i64) -> u64 {
        let ms = u64::try_from(unix_ms.saturating_sub(self.now_unix_ms)).unwrap_or(0);
        if self.is_upgraded { ms } else { ms.min(TTL_MAX_MS) }
    }

    /// `None`: it is over.
    fn lifetime(&self, expiry: NewExpiry) -> Option<Lifetime> {
        match expiry {
            NewExpiry::Never => Some(Lifetime::Forever),
            NewExpiry::Keep => Some(Lifetime::Keep),
            NewExpiry::At(unix_ms) => Some(self.life_ms(unix_ms)).filter(|ms| *ms > 0).map(Lifetime::ForMs),
        }
    }

    fn any_set(&self, key: &Bytes, arguments: &[Bytes]) -> Result<Action, Reply> {
        let (value, SetOptions { expiry, condition, get }) =
            SetOptions::of(self.name, arguments, self.now_unix_ms)?;
        let command = match self.lifetime(expiry) {
            lifetime if get => {
                return Ok(Action::Update(Update::Set { value: value.clone(), lifetime, condition }));
            }
            Some(lifetime) => self.set(key, value, lifetime, condition),
            None => KeyCommand::Delete { namespace: self.namespace.to_owned(), key: key.to_vec(), condition },
        };
        Ok(Action::Change(command, if self.name == "setnx" { Shown::Flag } else { Shown::Done }))
    }

    fn expire(&self, name: &Bytes, arguments: &[Bytes]) -> Result<Action, Reply> {
        let ExpireOptions { unix_ms, has_expiry, order } =
            ExpireOptions::parse(self.name, arguments, self.now_unix_ms)?;
        let (namespace, key, ms) = (self.namespace.to_owned(), name.to_vec(), self.life_ms(unix_ms));
        let ttl_ms = Some(if self.is_upgraded { ms } else { ms.max(1) });
        let when = match (has_expiry, order) {
            (None, None | Some(Ordering::Less)) if ms == 0 => return Ok(self.delete(name)),
            (None, None) => {
                return Ok(Action::Change(
                    KeyCommand::Expire { namespace, key, ttl_ms, condition: Condition::Always },
                    Shown::Flag,
                ));
            }
            (Some(false), _) => Expiring::Never,
            (Some(true), None) => Expiring::AtSomeTime,
            (_, Some(Ordering::Greater)) => Expiring::Earlier,
            (None, Some(_)) => Expiring::Later,
            (Some(true), Some(_)) if self.is_upgraded => Expiring::AtALaterTime,
            (Some(true), Some(_)) => {
                return Err(Reply::error("XX with LT needs longshore 0.22.0 on every node"));
            }
        };
        Ok(Action::Change(KeyCommand::Retime { namespace, key, ttl_ms, when }, Shown::Flag))
    }
}

impl View {
    pub(super) fn show(self, found: Option<StoredValue>) -> Reply {
        let ttl = |unit_ms: u64| match &found {
            None => Reply::Int(-2),
            Some(StoredValue { ttl_ms: None, .. }) => Reply::Int(-1),
            // Rounded, as in Redis.
            Some(StoredValue { ttl_ms: Some(ms), .. }) => Reply::Int(((ms + unit_ms / 2) / unit_ms) as i64),
        };
        match self {
            Self::Value => found.map_or(Reply::Nothing, |found| Reply::Text(found.value.0)),
            Self::Length => Reply::Int(found.map_or(0, |found| found.value.len() as i64)),
            Self::Type => Reply::Status(if found.is_some() { "string" } else { "none" }),
            Self::Exists => Reply::bool(found.is_some()),
            Self::TtlSeconds => ttl(1_000),
            Self::TtlMilliseconds => ttl(1),
        }
    }
}

impl Shown {
    pub(super) fn show(self, result: Result<KeyReply, KeyError>) -> Reply {
        let is_done = match result {
            Ok(KeyReply::Added { sum, .. }) => return Reply::Int(sum),
            // A SET whose time has passed.
            Ok(KeyReply::Deleted { .. }) if self == Self::Done => true,
            Ok(KeyReply::Deleted { version: None } | KeyReply::NotRetimed)
            | Err(KeyError::ConditionFailed { .. } | KeyError::NotFound) => false,
            Ok(_) => true,
            Err(error) => return refusal(&error),
        };
        match self {
            Self::Done if is_done => OK,
            Self::Done => Reply::Nothing,
            Self::Flag | Self::Sum => Reply::bool(is_done),
        }
    }
}

impl Update {
    /// The change of a key with this value, and the reply once it is made. `None`: nothing changes.
    pub(super) fn step(
        &self,
        namespace: &str,
        key: &[u8],
        found: Option<StoredValue>,
    ) -> (Option<KeyCommand>, Reply) {
        let (namespace, key) = (namespace.to_owned(), key.to_vec());
        let is_same = match &found {
            Some(found) => Condition::IfVersion(found.version),
            None => Condition::IfAbsent,
        };
        match self {
            Self::Set { value, lifetime, condition } => {
                let change = match *lifetime {
                    Some(lifetime) => KeyCommand::Set {
                        namespace,
                        key,
                        value: Blob(value.clone()),
                        lifetime,
                        condition: is_same,
                    },
                    None => KeyCommand::Delete { namespace, key, condition: is_same },
                };
                (
                    condition.holds(found.as_ref().map(|it| it.version)).then_some(change),
                    View::Value.show(found),
                )
            }
            Self::Delete => {
                let delete = KeyCommand::Delete { namespace, key, condition: is_same };
                (found.is_some().then_some(delete), View::Value.show(found))
            }
            Self::Retime { ttl_ms } => {
                let retime = KeyCommand::Expire { namespace, key, ttl_ms: *ttl_ms, condition: is_same };
                (found.is_some().then_some(retime), View::Value.show(found))
            }
            Self::Add(by) => {
                let number = found.map_or(Ok(0), |found| integer(&found.value));
                let sum =
                    number.and_then(|n| n.checked_add(*by).ok_or_else(|| refusal(&KeyError::SumOutOfRange)));
                let set = |sum: i64| {
                    let (value, lifetime) = (sum.to_string().into_bytes().into(), Lifetime::Keep);
                    (
                        Some(KeyCommand::Set { namespace, key, value, lifetime, condition: is_same }),
                        Reply::Int(sum),
                    )
                };
                sum.map_or_else(|error| (None, error), set)
            }
            Self::Append(more) => {
                let mut value = found.map_or(Vec::new(), |found| found.value.to_vec());
                value.extend_from_slice(more);
                if let Err(error) = check_value(&value) {
                    return (None, refusal(&error));
                }
                let (len, value) = (value.len() as i64, Blob::from(value));
                let set =
                    KeyCommand::Set { namespace, key, value, lifetime: Lifetime::Keep, condition: is_same };
                (Some(set), Reply::Int(len))
            }
        }
    }
}

impl Joined {
    pub(super) fn join(self, mut replies: Vec<Reply>) -> Reply {
        if self == Self::One {
            return replies.pop().unwrap_or_else(|| Reply::error("the request had no effect"));
        }
        let is_failure = |reply: &Reply| matches!(reply, Reply::Error(_));
        // Also for a list: clients take its items for values.
        if let Some(at) = replies.iter().position(is_failure) {
            return replies.swap_remove(at);
        }
        let number = |reply: &Reply| if let Reply::Int(number) = reply { *number } else { 0 };
        match self {
            Self::Done => OK,
            Self::Sum => Reply::Int(replies.iter().map(number).sum()),
            Self::List | Self::One => Reply::List(replies),
        }
    }
}

/// The error for a command that the keys refuse, in Redis's words where it has some.
pub(super) fn refusal(error: &KeyError) -> Reply {
    match error {
        KeyError::Full { .. } | KeyError::NamespaceFull { .. } | KeyError::Unconfirmed => {
            Reply::Error(format!("OOM command not allowed when used memory > 'maxmemory'. {error}"))
        }
        KeyError::NotANumber => Reply::error("value is not an integer or out of range"),
        KeyError::SumOutOfRange => Reply::error("increment or decrement would overflow"),
        other => Reply::error(other),
    }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
