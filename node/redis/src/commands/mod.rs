//! The commands that clients may send, as `COMMAND` describes them to clients.

mod missing;
mod table;

use std::sync::LazyLock;

use bytes::Bytes;

pub use self::missing::{Missing, missing};
pub use self::table::COMMANDS;
use crate::arguments::{QUOTED_BYTES_MAX, quoted, syntax_error, unknown_subcommand, wrong_number};
pub use crate::data::keys::echo;
use crate::draft::Draft;
use crate::reply::Reply;

/// Gets the name of the command, and its arguments.
type Handler = fn(&mut Draft<'_>, &str, &[Bytes]) -> Result<Reply, Reply>;

/// A command, described as Redis does it.
#[derive(Debug, Clone, Copy)]
pub struct CommandInfo {
    /// In lower case.
    pub name: &'static str,
    /// Number of strings in a request, with the name. Negative: at least that many.
    arity: i64,
    flags: &'static [&'static str],
    /// Positions of the first and the last key, and the distance between keys. 0: no keys.
    keys: (i64, i64, i64),
    summary: &'static str,
    pub needs_whole: bool,
    /// For whole namespaces. `None`: it concerns the connection or the server.
    pub(crate) handler: Option<Handler>,
}

/// The command that a request names.
///
/// # Errors
/// If there is no such command, or the request has too few or too many arguments. The texts are
/// Redis's own: clients look for them.
pub fn find(request: &[Bytes]) -> Result<&'static CommandInfo, Reply> {
    let name = request.first().ok_or_else(syntax_error)?;
    let info = named(name).ok_or_else(|| missing(name).map_or_else(|| unknown(request), Missing::error))?;
    let count = request.len() as i64;
    match if info.arity < 0 { count >= -info.arity } else { count == info.arity } {
        true => Ok(info),
        false => Err(wrong_number(info.name)),
    }
}

/// In any case.
pub fn named(name: &[u8]) -> Option<&'static CommandInfo> {
    static NUMBERS: LazyLock<Vec<Option<u128>>> =
        LazyLock::new(|| COMMANDS.iter().map(|info| name_as_number(info.name.as_bytes())).collect());
    NUMBERS
        .binary_search(&name_as_number(name))
        .ok()
        .map(|at| &COMMANDS[at])
        .filter(|info| info.name.len() == name.len())
}

/// Has the order of the name in lower case, and is quicker to compare. `None`: it is too long.
fn name_as_number(name: &[u8]) -> Option<u128> {
    let unused = size_of::<u128>().checked_sub(name.len())?;
    let number = name.iter().fold(0, |number, byte| number << 8 | u128::from(byte.to_ascii_lowercase()));
    number.checked_shl(8 * unused as u32)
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
pub fn describe(arguments: &[Bytes], is_whole: bool) -> Reply {
    let all = || COMMANDS.iter().filter(|info| is_whole || !info.needs_whole);
    let chosen = |names: &[Bytes]| -> Vec<Option<&CommandInfo>> {
        let by_name = |name: &Bytes| all().find(|info| name.eq_ignore_ascii_case(info.name.as_bytes()));
        match names {
            [] => all().map(Some).collect(),
            names => names.iter().map(by_name).collect(),
        }
    };
    let Some((subcommand, names)) = arguments.split_first() else {
        return Reply::List(all().map(CommandInfo::entry).collect());
    };
    match subcommand.to_ascii_lowercase().as_slice() {
        b"count" => Reply::count(all().count()),
        b"info" => Reply::List(
            chosen(names).into_iter().map(|info| info.map_or(Reply::Nothing, CommandInfo::entry)).collect(),
        ),
        b"docs" => Reply::Map(chosen(names).into_iter().flatten().map(CommandInfo::docs).collect()),
        b"list" => Reply::List(all().map(|info| Reply::text(info.name)).collect()),
        _ => unknown_subcommand("command", subcommand),
    }
}

impl CommandInfo {
    pub fn may_write(&self) -> bool {
        self.flags.iter().any(|flag| matches!(*flag, "write" | "may_replicate"))
    }

    /// Whether the leader of a whole namespace can run it.
    pub fn runs_on_leader(&self) -> bool {
        self.handler.is_some()
    }

    /// Whether it reads or writes keys.
    pub fn uses_keys(&self) -> bool {
        !self.flags.contains(&"stale")
    }

    pub(crate) fn is_for_scripts(&self) -> bool {
        self.runs_on_leader() && !self.flags.contains(&"noscript")
    }

    pub(crate) fn keys_in<'a>(&self, request: &'a [Bytes]) -> impl Iterator<Item = &'a Bytes> {
        let (_, last, step) = self.keys;
        request[1..].iter().take(usize::try_from(last).unwrap_or(usize::MAX)).step_by(step.max(1) as usize)
    }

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
        for info in COMMANDS {
            assert_eq!(named(info.name.as_bytes()).map(|it| it.name), Some(info.name));
        }
        for name in ["", "get\0", "\0get", "ge", "a-name-of-over-16-bytes"] {
            assert!(named(name.as_bytes()).is_none(), "{name:?}");
        }
        assert_eq!(find(&request("GeT k")).unwrap().name, "get");
        let error = |line: &str| match find(&request(line)) {
            Err(Reply::Error(text)) => text,
            other => panic!("{other:?}"),
        };
        assert_eq!(error("get"), "ERR wrong number of arguments for 'get' command");
        assert_eq!(error("GET a b"), "ERR wrong number of arguments for 'get' command");
        assert_eq!(error("PUSH a b"), "ERR unknown command 'PUSH', with args beginning with: 'a' 'b' ");
        assert!(error(&format!("{} b", "x".repeat(10_000))).len() < 500);
    }

    #[test]
    fn every_command_is_described_completely() {
        let Reply::List(all) = describe(&[], true) else { panic!() };
        assert_eq!(Reply::Int(all.len() as i64), describe(&request("COUNT"), true));
        for entry in all {
            let Reply::List(fields) = entry else { panic!("{entry:?}") };
            assert_eq!(fields.len(), 10, "admin tools index these fields");
        }
        let Reply::List(some) = describe(&request("info get hget"), false) else { panic!() };
        assert!(matches!(some[0], Reply::List(_)) && some[1] == Reply::Nothing);
        assert!(matches!(describe(&request("docs get"), false), Reply::Map(docs) if docs.len() == 1));
    }
}
