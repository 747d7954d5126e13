//! All commands.

use super::{CommandInfo, Handler};
use crate::data::{elements, hashes, keys, sets, strings};
use crate::scripts;

type Flags = &'static [&'static str];

const fn command(
    name: &'static str,
    arity: i64,
    flags: Flags,
    keys: (i64, i64, i64),
    summary: &'static str,
) -> CommandInfo {
    CommandInfo { name, arity, flags, keys, summary, needs_whole: false, handler: None }
}

/// One that only whole namespaces have.
const fn whole(
    name: &'static str,
    arity: i64,
    flags: Flags,
    keys: (i64, i64, i64),
    summary: &'static str,
) -> CommandInfo {
    CommandInfo { needs_whole: true, ..command(name, arity, flags, keys, summary) }
}

impl CommandInfo {
    const fn by(self, handler: Handler) -> Self {
        Self { handler: Some(handler), ..self }
    }
}

const ECHO: Handler = |_, _, words| keys::echo(words);
const READ: Flags = &["readonly", "fast"];
const WRITE: Flags = &["write", "denyoom", "fast"];
const FREE: Flags = &["write", "fast"];
const ABOUT: Flags = &["loading", "stale", "fast"];
const ALL: Flags = &["readonly"];
const SCRIPT: Flags = &["noscript", "may_replicate"];
const READING_SCRIPT: Flags = &["noscript", "readonly"];
const NONE: (i64, i64, i64) = (0, 0, 0);
const ONE: (i64, i64, i64) = (1, 1, 1);
const TWO: (i64, i64, i64) = (1, 2, 1);
const MANY: (i64, i64, i64) = (1, -1, 1);
const PAIRS: (i64, i64, i64) = (1, -1, 2);

/// Ordered by name.
pub const COMMANDS: &[CommandInfo] = &[
    command("append", 3, WRITE, ONE, "Appends to the value of a key").by(strings::append),
    command("auth", -2, ABOUT, NONE, "Logs in, and selects the namespace with the name of the user"),
    command("client", -2, ABOUT, NONE, "Information about connections"),
    command("cluster", -2, ABOUT, NONE, "Information about the cluster"),
    command("command", -1, ABOUT, NONE, "Describes the commands"),
    command("config", -2, ABOUT, NONE, "Settings that clients ask for"),
    whole("copy", -3, WRITE, TWO, "Copies a key").by(keys::copy),
    command("dbsize", 1, READ, NONE, "Number of keys in the database").by(keys::count),
    command("decr", 2, WRITE, ONE, "Subtracts 1 from a number").by(strings::add),
    command("decrby", 3, WRITE, ONE, "Subtracts from a number").by(strings::add),
    command("del", -2, FREE, MANY, "Deletes keys").by(keys::delete),
    whole("discard", 1, ABOUT, NONE, "Ends a transaction without running it"),
    command("echo", 2, ABOUT, NONE, "Returns its argument").by(ECHO),
    whole("eval", -3, SCRIPT, NONE, "Runs a Lua script").by(scripts::eval),
    whole("eval_ro", -3, READING_SCRIPT, NONE, "Runs a Lua script that only reads").by(scripts::eval),
    whole("evalsha", -3, SCRIPT, NONE, "Runs a loaded script").by(scripts::eval),
    whole("evalsha_ro", -3, READING_SCRIPT, NONE, "Runs a loaded script that only reads").by(scripts::eval),
    whole("exec", 1, ABOUT, NONE, "Runs a transaction"),
    command("exists", -2, READ, MANY, "Counts the keys that exist").by(keys::exists),
    command("expire", -3, FREE, ONE, "Sets the life of a key in seconds").by(keys::expire),
    command("expireat", -3, FREE, ONE, "Sets when a key expires, in Unix time").by(keys::expire),
    whole("expiretime", 2, READ, ONE, "When a key expires, in Unix time").by(keys::expiry),
    command("flushall", -1, FREE, NONE, "Deletes all keys of the namespace").by(keys::flush),
    command("flushdb", -1, FREE, NONE, "Deletes all keys of the database").by(keys::flush),
    command("get", 2, READ, ONE, "Value of a key").by(strings::get),
    command("getdel", 2, FREE, ONE, "Value of a key, which is deleted").by(strings::get),
    command("getex", -2, FREE, ONE, "Value of a key, whose expiry is changed").by(strings::get_and_expire),
    whole("getrange", 4, READ, ONE, "Part of a string").by(strings::get_range),
    command("getset", 3, WRITE, ONE, "Sets a key and returns its old value").by(strings::set),
    whole("hdel", -3, FREE, ONE, "Deletes fields").by(elements::remove),
    command("hello", -1, ABOUT, NONE, "Selects the version of the protocol, and logs in"),
    whole("hexists", 3, READ, ONE, "Whether a field exists").by(elements::exist),
    whole("hget", 3, READ, ONE, "Value of a field").by(hashes::get),
    whole("hgetall", 2, ALL, ONE, "All fields with their values").by(hashes::all),
    whole("hincrby", 4, WRITE, ONE, "Adds to the number in a field").by(hashes::add),
    whole("hincrbyfloat", 4, WRITE, ONE, "Adds to the decimal number in a field").by(hashes::add_float),
    whole("hkeys", 2, ALL, ONE, "All fields").by(hashes::all),
    whole("hlen", 2, READ, ONE, "Number of fields").by(elements::count),
    whole("hmget", -3, READ, ONE, "Values of fields").by(hashes::get),
    whole("hmset", -4, WRITE, ONE, "Sets fields").by(hashes::set),
    whole("hrandfield", -2, ALL, ONE, "Random fields").by(elements::random),
    whole("hscan", -3, ALL, ONE, "Some fields, and where to go on").by(elements::scan),
    whole("hset", -4, WRITE, ONE, "Sets fields").by(hashes::set),
    whole("hsetnx", 4, WRITE, ONE, "Sets a field that does not exist").by(hashes::set_if_absent),
    whole("hstrlen", 3, READ, ONE, "Length of the value of a field").by(hashes::length),
    whole("hvals", 2, ALL, ONE, "The values of all fields").by(hashes::all),
    command("incr", 2, WRITE, ONE, "Adds 1 to a number").by(strings::add),
    command("incrby", 3, WRITE, ONE, "Adds to a number").by(strings::add),
    whole("incrbyfloat", 3, WRITE, ONE, "Adds to a decimal number").by(strings::add_float),
    command("info", -1, ABOUT, NONE, "Information about the server"),
    command("keys", 2, ALL, NONE, "All keys that match a pattern; use SCAN for many").by(keys::matching),
    command("longshore", -2, ABOUT, NONE, "Settings of this connection"),
    command("mget", -2, READ, MANY, "Values of keys").by(strings::get_many),
    whole("move", 3, FREE, ONE, "Moves a key to another database").by(keys::move_to),
    command("mset", -3, WRITE, PAIRS, "Sets keys").by(strings::set_many),
    whole("msetnx", -3, WRITE, PAIRS, "Sets keys if none of them exists").by(strings::set_many),
    whole("multi", 1, ABOUT, NONE, "Begins a transaction"),
    command("persist", 2, FREE, ONE, "Keeps a key forever").by(keys::persist),
    command("pexpire", -3, FREE, ONE, "Sets the life of a key in milliseconds").by(keys::expire),
    command("pexpireat", -3, FREE, ONE, "Sets when a key expires, in Unix ms").by(keys::expire),
    whole("pexpiretime", 2, READ, ONE, "When a key expires, in Unix ms").by(keys::expiry),
    command("ping", -1, ABOUT, NONE, "Returns PONG, or its argument").by(ECHO),
    command("psetex", 4, WRITE, ONE, "Sets a key with a life in milliseconds").by(strings::set),
    command("psubscribe", -2, ABOUT, NONE, "Confirms a subscription, which never delivers a message"),
    command("pttl", 2, READ, ONE, "Remaining life of a key in milliseconds").by(keys::expiry),
    command("punsubscribe", -1, ABOUT, NONE, "Ends subscriptions"),
    command("quit", -1, ABOUT, NONE, "Closes the connection"),
    whole("randomkey", 1, READ, NONE, "A random key").by(keys::random),
    command("readonly", 1, ABOUT, NONE, "Allows reads from a follower"),
    command("readwrite", 1, ABOUT, NONE, "Ends READONLY"),
    whole("rename", 3, FREE, TWO, "Renames a key").by(keys::rename),
    whole("renamenx", 3, FREE, TWO, "Renames a key if the new name is free").by(keys::rename),
    command("reset", 1, ABOUT, NONE, "Returns the connection to its first state"),
    whole("sadd", -3, WRITE, ONE, "Adds members to a set").by(sets::add),
    command("scan", -2, ALL, NONE, "Some keys, and where to go on").by(keys::scan),
    whole("scard", 2, READ, ONE, "Number of members").by(elements::count),
    whole("script", -2, SCRIPT, NONE, "Loads, finds and forgets scripts").by(scripts::manage),
    whole("sdiff", -2, ALL, MANY, "Difference of sets").by(sets::combine),
    whole("sdiffstore", -3, WRITE, MANY, "Stores the difference of sets").by(sets::combine),
    command("select", 2, ABOUT, NONE, "Selects a database").by(keys::select),
    command("set", -3, WRITE, ONE, "Sets a key").by(strings::set),
    command("setex", 4, WRITE, ONE, "Sets a key with a life in seconds").by(strings::set),
    command("setnx", 3, WRITE, ONE, "Sets a key that does not exist").by(strings::set),
    whole("setrange", 4, WRITE, ONE, "Overwrites a part of a string").by(strings::set_range),
    whole("sinter", -2, ALL, MANY, "Intersection of sets").by(sets::combine),
    whole("sintercard", -3, ALL, NONE, "Size of the intersection of sets").by(sets::count_common),
    whole("sinterstore", -3, WRITE, MANY, "Stores the intersection of sets").by(sets::combine),
    whole("sismember", 3, READ, ONE, "Whether a set has a member").by(elements::exist),
    whole("smembers", 2, ALL, ONE, "All members").by(sets::combine),
    whole("smismember", -3, READ, ONE, "Which of these members a set has").by(elements::exist),
    whole("smove", 4, FREE, TWO, "Moves a member to another set").by(sets::move_to),
    whole("spop", -2, FREE, ONE, "Removes random members").by(sets::pop),
    whole("srandmember", -2, ALL, ONE, "Random members").by(elements::random),
    whole("srem", -3, FREE, ONE, "Removes members").by(elements::remove),
    whole("sscan", -3, ALL, ONE, "Some members, and where to go on").by(elements::scan),
    command("strlen", 2, READ, ONE, "Length of the value of a key").by(strings::length),
    command("subscribe", -2, ABOUT, NONE, "Confirms a subscription, which never delivers a message"),
    whole("substr", 4, READ, ONE, "Part of a string").by(strings::get_range),
    whole("sunion", -2, ALL, MANY, "Union of sets").by(sets::combine),
    whole("sunionstore", -3, WRITE, MANY, "Stores the union of sets").by(sets::combine),
    whole("swapdb", 3, FREE, NONE, "Swaps two databases").by(keys::swap),
    whole("time", 1, ABOUT, NONE, "The clock of the leader").by(keys::time),
    command("touch", -2, READ, MANY, "Counts the keys that exist").by(keys::exists),
    command("ttl", 2, READ, ONE, "Remaining life of a key in seconds").by(keys::expiry),
    command("type", 2, READ, ONE, "Type of the value of a key").by(keys::type_of),
    command("unlink", -2, FREE, MANY, "Deletes keys").by(keys::delete),
    command("unsubscribe", -1, ABOUT, NONE, "Ends subscriptions"),
    whole("unwatch", 1, ABOUT, NONE, "Forgets the watched keys"),
    command("wait", 3, ABOUT, NONE, "Waits until followers show the writes of this connection"),
    command("waitaof", 4, ABOUT, NONE, "Waits until followers have the writes of this connection on disk"),
    whole("watch", -2, ABOUT, MANY, "Lets the next transaction fail if these keys change"),
];
