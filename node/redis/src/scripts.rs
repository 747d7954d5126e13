//! EVAL and SCRIPT.

use bytes::Bytes;
use longshore_core::Blob;
use longshore_model::whole::Effect;
use rand::RngExt;

use crate::arguments::{flush_mode, integer, quoted, unknown_subcommand, wrong_number};
use crate::data::Replied;
use crate::draft::Draft;
use crate::lua::{Ending, Job, sha1_hex};
use crate::reply::{OK, Reply, shared};
use crate::work::Words;

/// A quarter of what a namespace keeps of all its scripts.
const TEXT_BYTES_MAX: usize = 1 << 20;
/// Only the first one has a meaning here.
const FLAGS: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// The Lua after a line such as `#!lua flags=no-writes`, and whether it may write.
fn without_shebang(text: &Bytes) -> Result<(Bytes, bool), Reply> {
    if !text.starts_with(b"#!") {
        return Ok((text.clone(), true));
    }
    let end =
        text.iter().position(|it| *it == b'\n').ok_or_else(|| Reply::error("Invalid script shebang"))?;
    let (line, mut may_write) = (String::from_utf8_lossy(&text[..end]), true);
    let (mut words, unexpected) = (line.split_whitespace(), |what, word: &str| {
        Reply::error(format!("{what}: {}", quoted(word.as_bytes())))
    });
    if let Some(engine) = words.next().filter(|it| *it != "#!lua") {
        return Err(unexpected("Unexpected engine in script shebang", engine));
    }
    for option in words {
        let flags =
            option.strip_prefix("flags=").ok_or_else(|| unexpected("Unknown lua shebang option", option))?;
        if let Some(unknown) = flags.split_terminator(',').find(|it| !FLAGS.contains(it)) {
            return Err(unexpected("Unexpected flag in script shebang", unknown));
        }
        may_write &= !flags.contains(FLAGS[0]);
    }
    Ok((text.slice(end..), may_write))
}

/// Compiles a script and keeps it. With keys and arguments, also runs it.
fn interpret(
    draft: &mut Draft<'_>,
    (sha, text): (&str, &Bytes),
    input: Option<[Words; 2]>,
    may_write: bool,
) -> Replied {
    if text.len() > TEXT_BYTES_MAX {
        return Err(Reply::error("a script has 1 MiB at most; pass its data in ARGV"));
    }
    let ((body, wants_to_write), database, is_resp3) =
        (without_shebang(text)?, draft.unit.database, draft.unit.is_resp3);
    if !may_write && wants_to_write && body.len() < text.len() {
        return Err(Reply::error("Can not execute a script with write flag using *_ro command."));
    }
    let job = Job { sha: sha.to_owned(), body: Blob(body), input, is_resp3, seed: draft.random.random() };
    let (lua, dispatch) = draft.lua.take().zip(draft.unit.dispatch).expect("a script cannot run another one");
    let ending = lua.run(&job, &mut |words, is_resp3| {
        draft.unit.is_resp3 = is_resp3;
        let reply = dispatch(draft, &words.0, may_write && wants_to_write);
        draft.unit.abort.is_none().then(|| reply.encode(is_resp3))
    });
    (draft.lua, draft.unit.database, draft.unit.is_resp3) = (Some(lua), database, is_resp3);
    match ending {
        Ending::Replied(reply) => {
            if draft.keyspace.script(sha.as_bytes()).is_none() {
                draft.apply(&Effect::Script { sha: sha.as_bytes(), text });
            }
            Ok(Reply::Encoded(reply.0))
        }
        Ending::Invalid(why) => Err(Reply::error(format!("Error compiling script (new function): {why}"))),
        Ending::Stopped(why) => {
            let error = Reply::error(format!("Script killed: {why}; nothing was changed. script: {sha}"));
            Err(draft.unit.abort.get_or_insert(error).clone())
        }
    }
}

/// EVAL and EVALSHA, also with `_RO`.
pub(crate) fn eval(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let count =
        usize::try_from(integer(&words[1])?).map_err(|_| Reply::error("Number of keys can't be negative"))?;
    let too_many = || Reply::error("Number of keys can't be greater than number of args");
    let (keys, arguments) = words[2..].split_at_checked(count).ok_or_else(too_many)?;
    let (sha, text) = if name.starts_with("evalsha") {
        let sha = quoted(&words[0]).to_ascii_lowercase();
        let text = draft.keyspace.script(sha.as_bytes()).map(shared);
        (sha, text.ok_or_else(|| Reply::Error("NOSCRIPT No matching script. Please use EVAL.".to_owned()))?)
    } else {
        (sha1_hex(&words[0]), words[0].clone())
    };
    interpret(
        draft,
        (&sha, &text),
        Some([keys, arguments].map(|it| Words(it.to_vec()))),
        !name.ends_with("_ro"),
    )
}

pub(crate) fn manage(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    match (words[0].to_ascii_lowercase().as_slice(), &words[1..]) {
        (b"load", [text]) => {
            let sha = sha1_hex(text);
            interpret(draft, (&sha, text), None, true).map(|_| Reply::text(sha))
        }
        (b"exists", all @ [_, ..]) => {
            let exists =
                |sha: &Bytes| Reply::bool(draft.keyspace.script(&sha.to_ascii_lowercase()).is_some());
            Ok(Reply::List(all.iter().map(exists).collect()))
        }
        (b"flush", mode) => {
            flush_mode(mode).map_err(|_| Reply::error("SCRIPT FLUSH only support SYNC|ASYNC option"))?;
            draft.apply(&Effect::FlushScripts);
            Ok(OK)
        }
        (b"kill", []) => Err(Reply::Error("NOTBUSY No scripts in execution right now.".to_owned())),
        (name @ (b"load" | b"exists" | b"kill"), _) => Err(wrong_number(&format!("script|{}", quoted(name)))),
        _ => Err(unknown_subcommand("script", &words[0])),
    }
}
