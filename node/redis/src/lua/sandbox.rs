//! Runs scripts within their limits, with the libraries that Redis gives them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use longshore_core::Blob;
use mlua::chunk::ChunkMode;
use mlua::{
    AppDataRefMut, Error, Function, HookTriggers, Lua, LuaOptions, LuaString, Result, StdLib, Table, Value,
    Variadic, VmState,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::{
    Commands, Ending, Interpreter, Job, MEMORY_MAX, bits, check_size, fail, json, msgpack, resp, sha1_hex,
};
use crate::reply::Reply;
use crate::work::Words;

const INSTRUCTIONS_MAX: u32 = 10_000_000;
const COUNTED_AT_ONCE: u32 = 10_000;
/// A state with more memory is replaced after its script. Lua 5.1 does not collect garbage when it
/// hits the limit, so the next script would lack that room.
const KEPT_BYTES_MAX: usize = 8 << 20;
const SOURCE: &str = "@user_script";
const OUT_OF_MEMORY: &str = "it has used more than 64 MiB";

/// Of the script that runs.
struct Progress {
    instructions: u32,
    stop: Option<&'static str>,
    /// After `redis.setresp(3)`.
    is_resp3: bool,
    /// That of the error which has ended it.
    line: Option<usize>,
    random: SmallRng,
}

fn progress(lua: &Lua) -> AppDataRefMut<'_, Progress> {
    lua.app_data_mut().expect("it is set before a script runs")
}

fn stop<T>(lua: &Lua, why: &'static str) -> Result<T> {
    fail(*progress(lua).stop.get_or_insert(why))
}

/// The error of a command. It begins with its code.
fn command_error<T>(text: String) -> Result<T> {
    Err(Error::external(text))
}

/// The text of what a script has raised, and whether that begins with a code.
fn describe(lua: &Lua, raised: &Value) -> Result<Option<(String, bool)>> {
    let mut error = match raised {
        Value::Error(error) => &**error,
        Value::Table(table) => {
            return Ok(table.raw_get("err").ok().map(|it: LuaString| (it.to_string_lossy(), true)));
        }
        Value::String(text) if *text == "not enough memory" => return stop(lua, OUT_OF_MEMORY),
        _ => return Ok(None),
    };
    while let Error::CallbackError { cause, .. } = error {
        error = cause;
    }
    match error {
        Error::MemoryError(_) => stop(lua, OUT_OF_MEMORY),
        Error::RuntimeError(text) => Ok(Some((text.clone(), false))),
        other => Ok(Some((other.to_string(), matches!(other, Error::ExternalError(_))))),
    }
}

/// What `pcall` returns for an error.
fn caught(lua: &Lua, raised: Value) -> Result<Value> {
    progress(lua).stop.map_or(Ok(()), fail)?;
    describe(lua, &raised)?.map_or(Ok(raised), |(text, _)| lua.pack(text))
}

fn locate(lua: &Lua, raised: Value) -> Result<Value> {
    let line_at = |level| {
        lua.inspect_stack(level, |it| {
            it.current_line().filter(|_| it.source().source.as_deref() == Some(SOURCE))
        })
    };
    let line = (0..).map_while(line_at).flatten().next();
    progress(lua).line = line;
    Ok(raised)
}

fn random(lua: &Lua, bounds: Variadic<f64>) -> Result<f64> {
    let range = match bounds[..] {
        [] => return Ok(progress(lua).random.random()),
        [last] => 1..=last as i64,
        [first, last] => first as i64..=last as i64,
        _ => return fail("wrong number of arguments"),
    };
    if range.is_empty() {
        fail("bad argument to 'random' (interval is empty)")
    } else {
        Ok(progress(lua).random.random_range(range) as f64)
    }
}

fn seed(lua: &Lua, seed: f64) -> Result<()> {
    progress(lua).random = SmallRng::seed_from_u64(seed.to_bits());
    Ok(())
}

fn set_protocol(lua: &Lua, version: u8) -> Result<()> {
    if !matches!(version, 2 | 3) {
        return command_error("ERR RESP version must be 2 or 3.".to_owned());
    }
    progress(lua).is_resp3 = version == 3;
    Ok(())
}

fn sha1(lua: &Lua, given: Variadic<Value>) -> Result<String> {
    let [value] = &given[..] else { return command_error("ERR wrong number of arguments".to_owned()) };
    Ok(lua.coerce_string(value.clone())?.map_or_else(|| sha1_hex(b""), |it| sha1_hex(&it.as_bytes())))
}

fn count_instructions(lua: &Lua) -> Result<VmState> {
    let Some(mut progress) = lua.app_data_mut::<Progress>() else { return Ok(VmState::Continue) };
    progress.instructions = progress.instructions.saturating_add(COUNTED_AT_ONCE);
    if progress.instructions > INSTRUCTIONS_MAX {
        progress.stop.get_or_insert("it has run more than 10 million instructions");
    }
    progress.stop.map_or(Ok(VmState::Continue), fail)
}

/// `redis.call` raises errors, and `redis.pcall` returns them.
fn call(lua: &Lua, commands: &mut Commands<'_>, given: &[Value], raises: bool) -> Result<Value> {
    check_size(given.iter().filter_map(Value::as_string).map(|it| it.as_bytes().len()).sum())?;
    let is_resp3 = progress(lua).is_resp3;
    let reply = match given.iter().map(resp::word).collect() {
        Some(words) => {
            commands(Words(words), is_resp3).map_or_else(|| stop(lua, "it has hit a limit"), Ok)?
        }
        None => Reply::error("Lua redis lib command arguments must be strings or integers").encode(false),
    };
    match &reply[..] {
        [b'-', text @ .., _, _] if raises => command_error(String::from_utf8_lossy(text).into_owned()),
        mut bytes => resp::read(lua, &mut bytes),
    }
}

#[derive(Debug)]
struct State {
    compiled: BTreeMap<String, Function>,
    environment: Table,
    runner: Function,
    lua: Lua,
}

impl State {
    fn new() -> Result<Self> {
        let lua = Lua::new_with(StdLib::STRING | StdLib::TABLE | StdLib::MATH, LuaOptions::new())?;
        let host = lua.create_table_from([
            ("caught", lua.create_function(caught)?),
            ("locate", lua.create_function(locate)?),
            ("random", lua.create_function(random)?),
            ("randomseed", lua.create_function(seed)?),
        ])?;
        let redis = lua.create_table_from([
            ("setresp", lua.create_function(set_protocol)?),
            ("sha1hex", lua.create_function(sha1)?),
        ])?;
        let libraries = (host, redis, json::library(&lua)?, msgpack::library(&lua)?, bits::library(&lua)?);
        let (environment, runner) =
            lua.load(include_str!("prelude.lua")).set_name("=redis").call(libraries)?;
        lua.set_memory_limit(MEMORY_MAX)?;
        lua.set_global_hook(HookTriggers::new().every_nth_instruction(COUNTED_AT_ONCE), |lua, _| {
            count_instructions(lua)
        })?;
        Ok(Self { compiled: BTreeMap::new(), environment, runner, lua })
    }

    fn compile(&mut self, job: &Job) -> Result<Function> {
        if let Some(known) = self.compiled.get(&job.sha) {
            return Ok(known.clone());
        }
        // Lua does not verify bytecode.
        let chunk = self.lua.load(&job.body[..]).set_name(SOURCE).set_mode(ChunkMode::Text);
        let script = chunk.set_environment(self.environment.clone()).into_function()?;
        Ok(self.compiled.entry(job.sha.clone()).or_insert(script).clone())
    }

    fn run(&mut self, job: &Job, commands: &mut Commands<'_>) -> Result<Bytes> {
        let (script, lua, commands) = (self.compile(job)?, &self.lua, &RefCell::new(commands));
        let Some([keys, arguments]) = &job.input else { return Ok(Bytes::new()) };
        let list = |words: &Words| lua.create_sequence_from(words.0.iter().map(LuaString::wrap));
        let (is_ok, result): (bool, Value) = lua.scope(|scope| {
            let caller = |raises| {
                scope.create_function(move |lua, given: Variadic<Value>| {
                    call(lua, *commands.borrow_mut(), &given, raises)
                })
            };
            self.runner.call((script, list(keys)?, list(arguments)?, caller(true)?, caller(false)?))
        })?;
        if is_ok {
            let has_booleans = progress(lua).is_resp3;
            let mut writer = resp::Writer { out: BytesMut::new(), is_resp3: job.is_resp3, has_booleans };
            return writer.write(&result, 0).map(|()| writer.out.freeze());
        }
        let line = progress(lua).line.unwrap_or(1);
        let text = match describe(lua, &result)? {
            Some((text, true)) => text,
            Some((text, false)) => format!("ERR user_script:{line}: {text}"),
            None => format!(
                "ERR {}",
                lua.coerce_string(result)?.map_or("unknown error".to_owned(), |it| it.to_string_lossy())
            ),
        };
        Ok(Reply::Error(format!("{text} script: {}, on {SOURCE}:{line}.", job.sha)).encode(false))
    }
}

/// An interpreter in this process. It cannot limit the time that patterns take.
#[derive(Debug, Default)]
pub struct Sandbox(Option<State>);

impl Interpreter for Sandbox {
    fn run(&mut self, job: &Job, commands: &mut Commands<'_>) -> Ending {
        let mut state = match self.0.take().map_or_else(State::new, Ok) {
            Ok(state) => state,
            Err(error) => return Ending::Stopped(format!("Lua does not start: {error}")),
        };
        let random = SmallRng::seed_from_u64(job.seed);
        state.lua.set_app_data(Progress { instructions: 0, stop: None, is_resp3: false, line: None, random });
        state.lua.set_app_data(json::Settings::default());
        let (result, stop) = (state.run(job, commands), progress(&state.lua).stop);
        let ending = match (result, stop) {
            (_, Some(why)) => return Ending::Stopped(why.to_owned()),
            (Ok(reply), _) => Ending::Replied(Blob(reply)),
            (Err(Error::SyntaxError { message, .. }), _) => Ending::Invalid(message),
            (Err(Error::MemoryError(_)), _) => return Ending::Stopped(OUT_OF_MEMORY.to_owned()),
            (Err(error), _) => return Ending::Stopped(error.to_string()),
        };
        self.0 = (state.lua.used_memory() <= KEPT_BYTES_MAX).then_some(state);
        ending
    }
}
