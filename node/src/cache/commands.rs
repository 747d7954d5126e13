//! The commands that clients may send, as `COMMAND` describes them to clients.

use bytes::Bytes;

use super::reply::Reply;

/// A command, described as Redis does it.
#[derive(Debug, Clone, Copy)]
pub(super) struct CommandInfo {
    /// In lower case.
    pub(super) name: &'static str,
    /// Number of strings in a request, with the name. Negative: at least that many.
    arity: i64,
    flags: &'static [&'static str],
    /// Positions of the first and the last key, and the distance between keys. 0: no keys.
    keys: (i64, i64, i64),
    summary: &'static str,
}

const fn command(
    name: &'static str,
    arity: i64,
    flags: &'static [&'static str],
    keys: (i64, i64, i64),
    summary: &'static str,
) -> CommandInfo {
    CommandInfo { name, arity, flags, keys, summary }
}

const READ: &[&str] = &["readonly", "fast"];
const WRITE: &[&str] = &["write", "denyoom", "fast"];
const FREE: &[&str] = &["write", "fast"];
const ABOUT: &[&str] = &["loading", "stale", "fast"];
const ALL: &[&str] = &["readonly"];
const NONE: (i64, i64, i64) = (0, 0, 0);
const ONE: (i64, i64, i64) = (1, 1, 1);
const MANY: (i64, i64, i64) = (1, -1, 1);
const PAIRS: (i64, i64, i64) = (1, -1, 2);

/// All commands, ordered by name.
pub(super) const COMMANDS: &[CommandInfo] = &[
    command("append", 3, WRITE, ONE, "Appends to the value of a key"),
    command("auth", -2, ABOUT, NONE, "Logs in, and selects the namespace with the name of the user"),
    command("client", -2, ABOUT, NONE, "Information about connections"),
    command("cluster", -2, ABOUT, NONE, "Information about the cluster"),
    command("command", -1, ABOUT, NONE, "Describes the commands"),
    command("config", -2, ABOUT, NONE, "Settings that clients ask for"),
    command("dbsize", 1, READ, NONE, "Number of keys in the namespace"),
    command("decr", 2, WRITE, ONE, "Subtracts 1 from a number"),
    command("decrby", 3, WRITE, ONE, "Subtracts from a number"),
    command("del", -2, FREE, MANY, "Deletes keys"),
    command("echo", 2, ABOUT, NONE, "Returns its argument"),
    command("exists", -2, READ, MANY, "Counts the keys that exist"),
    command("expire", -3, FREE, ONE, "Sets when a key expires, in seconds from now"),
    command("expireat", -3, FREE, ONE, "Sets when a key expires, in Unix time"),
    command("flushall", -1, FREE, NONE, "Deletes all keys of the namespace"),
    command("flushdb", -1, FREE, NONE, "Deletes all keys of the namespace"),
    command("get", 2, READ, ONE, "Value of a key"),
    command("getdel", 2, FREE, ONE, "Value of a key, which is deleted"),
    command("getex", -2, FREE, ONE, "Value of a key, whose expiry is changed"),
    command("getset", 3, WRITE, ONE, "Sets a key and returns its old value"),
    command("hello", -1, ABOUT, NONE, "Selects the version of the protocol, and logs in"),
    command("incr", 2, WRITE, ONE, "Adds 1 to a number"),
    command("incrby", 3, WRITE, ONE, "Adds to a number"),
    command("info", -1, ABOUT, NONE, "Information about the server"),
    command("keys", 2, ALL, NONE, "All keys that match a pattern; use SCAN for many"),
    command("longshore", -2, ABOUT, NONE, "Settings of this connection"),
    command("mget", -2, READ, MANY, "Values of keys"),
    command("mset", -3, WRITE, PAIRS, "Sets keys, one after another"),
    command("persist", 2, FREE, ONE, "Keeps a key forever"),
    command("pexpire", -3, FREE, ONE, "Sets when a key expires, in milliseconds from now"),
    command("pexpireat", -3, FREE, ONE, "Sets when a key expires, in milliseconds of Unix time"),
    command("ping", -1, ABOUT, NONE, "Returns PONG, or its argument"),
    command("psetex", 4, WRITE, ONE, "Sets a key that expires, in milliseconds from now"),
    command("psubscribe", -2, ABOUT, NONE, "Confirms a subscription, which never delivers a message"),
    command("pttl", 2, READ, ONE, "Remaining life of a key in milliseconds"),
    command("punsubscribe", -1, ABOUT, NONE, "Ends subscriptions"),
    command("quit", -1, ABOUT, NONE, "Closes the connection"),
    command("readonly", 1, ABOUT, NONE, "Allows reads from a follower"),
    command("readwrite", 1, ABOUT, NONE, "Ends READONLY"),
    command("reset", 1, ABOUT, NONE, "Returns the connection to its first state"),
    command("scan", -2, ALL, NONE, "Some keys, and where to go on"),
    command("select", 2, ABOUT, NONE, "Selects database 0, the only one"),
    command("set", -3, WRITE, ONE, "Sets a key"),
    command("setex", 4, WRITE, ONE, "Sets a key that expires, in seconds from now"),
    command("setnx", 3, WRITE, ONE, "Sets a key that does not exist"),
    command("strlen", 2, READ, ONE, "Length of the value of a key"),
    command("subscribe", -2, ABOUT, NONE, "Confirms a subscription, which never delivers a message"),
    command("touch", -2, READ, MANY, "Counts the keys that exist"),
    command("ttl", 2, READ, ONE, "Remaining life of a key in seconds"),
    command("type", 2, READ, ONE, "Type of the value of a key"),
    command("unlink", -2, FREE, MANY, "Deletes keys"),
    command("unsubscribe", -1, ABOUT, NONE, "Ends subscriptions"),
    command("wait", 3, ABOUT, NONE, "Waits until followers show the writes of this connection"),
    command("waitaof", 4, ABOUT, NONE, "Waits until followers have the writes of this connection on disk"),
];

/// Most bytes of a client's words in an error.
const QUOTED_BYTES_MAX: usize = 128;

/// The command that a request names.
///
/// # Errors
/// If there is no such command, or the request has too few or too many arguments. The texts are
/// Redis's own: clients look for them.
pub(super) fn find(request: &[Bytes]) -> Result<&'static CommandInfo, Reply> {
    let name = request[0].to_ascii_lowercase();
    let found = COMMANDS.binary_search_by(|info| info.name.as_bytes().cmp(&name));
    let Ok(at) = found else { return Err(unknown(request)) };
    let info = &COMMANDS[at];
    let count = request.len() as i64;
    match if info.arity < 0 { count >= -info.arity } else { count == info.arity } {
        true => Ok(info),
        false => Err(wrong_number(info.name)),
    }
}

/// The error for too few or too many arguments.
pub(super) fn wrong_number(name: &str) -> Reply {
    Reply::error(format!("wrong number of arguments for '{name}' command"))
}

/// A part of a request, as an error quotes it.
pub(super) fn quoted(part: &[u8]) -> String {
    String::from_utf8_lossy(&part[..part.len().min(QUOTED_BYTES_MAX)]).into_owned()
}

fn unknown(request: &[Bytes]) -> Reply {
    let mut arguments = String::new();
    for argument in &request[1..] {
        if arguments.len() >= QUOTED_BYTES_MAX {
            break;
        }
        arguments += &format!("'{}' ", quoted(argument));
    }
    let name = quoted(&request[0]);
    Reply::error(format!("unknown command '{name}', with args beginning with: {arguments}"))
}

/// `COMMAND` and its subcommands.
pub(super) fn describe(arguments: &[Bytes]) -> Reply {
    let chosen = |names: &[Bytes]| -> Vec<Option<&CommandInfo>> {
        let by_name =
            |name: &Bytes| COMMANDS.iter().find(|info| name.eq_ignore_ascii_case(info.name.as_bytes()));
        match names {
            [] => COMMANDS.iter().map(Some).collect(),
            names => names.iter().map(by_name).collect(),
        }
    };
    let Some((subcommand, names)) = arguments.split_first() else {
        return Reply::List(COMMANDS.iter().map(CommandInfo::entry).collect());
    };
    match subcommand.to_ascii_lowercase().as_slice() {
        b"count" => Reply::Int(COMMANDS.len() as i64),
        b"info" => Reply::List(
            chosen(names).into_iter().map(|info| info.map_or(Reply::Nothing, CommandInfo::entry)).collect(),
        ),
        b"docs" => Reply::Map(chosen(names).into_iter().flatten().map(CommandInfo::docs).collect()),
        b"list" => Reply::List(COMMANDS.iter().map(|info| Reply::text(info.name)).collect()),
        _ => unknown_subcommand("command", subcommand),
    }
}

/// The error for an unknown subcommand.
pub(super) fn unknown_subcommand(name: &str, subcommand: &[u8]) -> Reply {
    let upper = name.to_uppercase();
    Reply::error(format!("unknown subcommand '{}'. Try {upper} HELP.", quoted(subcommand)))
}

impl CommandInfo {
    /// All fields of Redis 7.
    fn entry(&self) -> Reply {
        let (first, last, step) = self.keys;
        let list = || Reply::List(Vec::new());
        Reply::List(vec![
            Reply::text(self.name),
            Reply::Int(self.arity),
            Reply::List(self.flags.iter().map(|flag| Reply::Status(flag)).collect()),
            Reply::Int(first),
            Reply::Int(last),
            Reply::Int(step),
            list(),
            list(),
            list(),
            list(),
        ])
    }

    fn docs(&self) -> (Reply, Reply) {
        let field = |name: &str, value: &str| (Reply::text(name), Reply::text(value));
        let fields = vec![field("summary", self.summary), field("since", "1.0.0"), field("group", "generic")];
        (Reply::text(self.name), Reply::Map(fields))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(line: &str) -> Vec<Bytes> {
        line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
    }

    #[test]
    fn commands_are_found_in_any_case_and_errors_are_those_of_redis() {
        assert!(COMMANDS.is_sorted_by(|a, b| a.name < b.name), "the search needs this order");
        assert_eq!(find(&request("GeT k")).unwrap().name, "get");
        let error = |line: &str| match find(&request(line)) {
            Err(Reply::Error(text)) => text,
            other => panic!("{other:?}"),
        };
        assert_eq!(error("get"), "ERR wrong number of arguments for 'get' command");
        assert_eq!(error("GET a b"), "ERR wrong number of arguments for 'get' command");
        assert_eq!(error("LPUSH a b"), "ERR unknown command 'LPUSH', with args beginning with: 'a' 'b' ");
        assert!(error(&format!("{} b", "x".repeat(10_000))).len() < 500);
    }

    #[test]
    fn every_command_is_described_completely() {
        let Reply::List(all) = describe(&[]) else { panic!() };
        assert_eq!(Reply::Int(all.len() as i64), describe(&request("COUNT")));
        for entry in all {
            let Reply::List(fields) = entry else { panic!("{entry:?}") };
            assert_eq!(fields.len(), 10, "admin tools index these fields");
        }
        let Reply::List(some) = describe(&request("info get nothing")) else { panic!() };
        assert!(matches!(some[0], Reply::List(_)) && some[1] == Reply::Nothing);
        assert!(matches!(describe(&request("docs get")), Reply::Map(docs) if docs.len() == 1));
    }
}
