//! The library `cmsgpack`.

use mlua::{Error, Lua, LuaString, Result, Table, Value, Variadic};
use rmp::{Marker, decode, encode};

use super::{check_size, fail, number, shape};

/// Deeper tables are packed as nil, which also ends cycles.
const PACKED_DEPTH_MAX: usize = 16;
const UNPACKED_DEPTH_MAX: usize = 200;
/// Lua's stack has room for 8,000.
const RESULTS_MAX: usize = 7_000;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let all = |lua: &Lua, text: LuaString| unpack(lua, (text, usize::MAX, None)).map(|(_, values)| values);
    lua.create_table_from([
        ("pack", lua.create_function(pack)?),
        ("unpack", lua.create_function(all)?),
        ("unpack_one", lua.create_function(|lua, (text, offset)| unpack(lua, (text, 1, offset)))?),
        ("unpack_limit", lua.create_function(unpack)?),
    ])
}

fn pack(lua: &Lua, values: Variadic<Value>) -> Result<LuaString> {
    let mut out = Vec::new();
    values.iter().try_for_each(|value| write(value, 0, &mut out))?;
    if values.is_empty() { fail("MessagePack pack needs input.") } else { lua.create_string(out) }
}

fn write(value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    match (value, number(value)) {
        (Value::Boolean(flag), _) => encode::write_bool(out, *flag)?,
        (_, Some(it)) if it as i64 as f64 == it => {
            _ = encode::write_sint(out, it as i64).map_err(Error::runtime)?
        }
        (_, Some(it)) if f64::from(it as f32) == it => {
            encode::write_f32(out, it as f32).map_err(Error::runtime)?
        }
        (_, Some(it)) => encode::write_f64(out, it).map_err(Error::runtime)?,
        (Value::String(text), _) => {
            encode::write_str_len(out, text.as_bytes().len() as u32).map_err(Error::runtime)?;
            out.extend(&*text.as_bytes());
        }
        (Value::Table(table), _) if depth < PACKED_DEPTH_MAX => match shape(table)? {
            (Some(last), count) if last == count => {
                encode::write_array_len(out, count as u32).map_err(Error::runtime)?;
                table.sequence_values().try_for_each(|item| write(&item?, depth + 1, out))?;
            }
            (_, count) => {
                encode::write_map_len(out, count as u32).map_err(Error::runtime)?;
                table.for_each(|key, value| {
                    [key, value].iter().try_for_each(|it| write(it, depth + 1, out))
                })?;
            }
        },
        _ => encode::write_nil(out)?,
    }
    check_size(out.len())
}

/// Returns the offset of the rest, or -1, and at most `limit` values.
fn unpack(
    lua: &Lua,
    (text, limit, offset): (LuaString, usize, Option<usize>),
) -> Result<(i64, Variadic<Value>)> {
    let (bytes, mut values) = (text.as_bytes(), Variadic::new());
    let Some(mut rest) = bytes.get(offset.unwrap_or(0)..) else {
        return fail("Start offset greater than input length.");
    };
    while !rest.is_empty() && values.len() < limit {
        if values.len() == RESULTS_MAX {
            return fail("too many return values at once; use unpack_one or unpack_limit instead.");
        }
        values.push(read(lua, &mut rest, 0)?);
    }
    Ok((if rest.is_empty() { -1 } else { (bytes.len() - rest.len()) as i64 }, values))
}

fn truncated<E>(_: E) -> Error {
    Error::runtime("Missing bytes in input.")
}

fn read(lua: &Lua, rest: &mut &[u8], depth: usize) -> Result<Value> {
    use Marker::*;
    Ok(match Marker::from_u8(*rest.first().ok_or_else(|| truncated(()))?) {
        Null => decode::read_nil(rest).map(|()| Value::Nil).map_err(truncated)?,
        True | False => Value::Boolean(decode::read_bool(rest).map_err(truncated)?),
        F32 => Value::Number(decode::read_f32(rest).map_err(truncated)?.into()),
        F64 => Value::Number(decode::read_f64(rest).map_err(truncated)?),
        FixPos(_) | FixNeg(_) | U8 | U16 | U32 | U64 | I8 | I16 | I32 | I64 => {
            Value::Number(decode::read_int(rest).map_err(truncated)?)
        }
        FixStr(_) | Str8 | Str16 | Str32 => {
            let len = decode::read_str_len(rest).map_err(truncated)? as usize;
            Value::String(lua.create_string(rest.split_off(..len).ok_or_else(|| truncated(()))?)?)
        }
        FixArray(_) | Array16 | Array32 if depth < UNPACKED_DEPTH_MAX => {
            let table = lua.create_table()?;
            for place in 1..=decode::read_array_len(rest).map_err(truncated)? {
                table.raw_set(place, read(lua, rest, depth + 1)?)?;
            }
            Value::Table(table)
        }
        FixMap(_) | Map16 | Map32 if depth < UNPACKED_DEPTH_MAX => {
            let table = lua.create_table()?;
            for _ in 0..decode::read_map_len(rest).map_err(truncated)? {
                table.raw_set(read(lua, rest, depth + 1)?, read(lua, rest, depth + 1)?)?;
            }
            Value::Table(table)
        }
        _ => return fail("Bad data format in input."),
    })
}
