//! Converts between Lua's values and Redis's protocol.

use bytes::{BufMut, Bytes, BytesMut};
use mlua::{Lua, Result, Table, Value};

use super::{check_size, fail, number, shape};
use crate::arguments::whole_number;
use crate::reply::{Reply, numbered};

/// Of a script's reply. Clients read nested lists by recursion.
const DEPTH_MAX: usize = 200;

/// The shortest text that reads as this number.
fn decimal(number: f64) -> String {
    match number.abs() {
        size if size.is_nan() => "nan".to_owned(),
        0.0 | 1e-6..1e19 => number.to_string(),
        ..1.0 => format!("{number:e}"),
        _ => format!("{number:e}").replace('e', "e+"),
    }
}

/// An argument of `redis.call`.
pub(super) fn word(value: &Value) -> Option<Bytes> {
    match value {
        Value::String(text) => Some(Bytes::copy_from_slice(&text.as_bytes())),
        Value::Integer(whole) => Some(whole.to_string().into()),
        other => Some(decimal(number(other)?).into()),
    }
}

/// Takes one reply of a command from `bytes`.
pub(super) fn read(lua: &Lua, bytes: &mut &[u8]) -> Result<Value> {
    let end = bytes.iter().position(|it| *it == b'\n').map_or(0, |at| at + 1);
    let Some([kind, line @ .., _, _]) = bytes.split_off(..end) else { return fail("the reply is truncated") };
    let wrapped = |name: &str, inner: Value| lua.create_table_from([(name, inner)]).map(Value::Table);
    match (kind, whole_number(line).unwrap_or(0)) {
        (b'+', _) => wrapped("ok", Value::String(lua.create_string(line)?)),
        (b'-', _) => wrapped("err", Value::String(lua.create_string(line)?)),
        (b':', whole) => Ok(Value::Number(whole as f64)),
        (b'_', _) => Ok(Value::Nil),
        (_, ..0) => Ok(Value::Boolean(false)),
        (b'$', len) => match bytes.split_off(..len as usize + 2) {
            Some([text @ .., _, _]) => lua.create_string(text).map(Value::String),
            _ => fail("the reply is truncated"),
        },
        (_, count) => {
            let table = lua.create_table()?;
            for place in 1..=count {
                match (kind, read(lua, bytes)?) {
                    (b'%', key) => table.raw_set(key, read(lua, bytes)?)?,
                    (b'~', member) => table.raw_set(member, true)?,
                    (_, item) => table.raw_set(place, item)?,
                }
            }
            match kind {
                b'%' => wrapped("map", Value::Table(table)),
                b'~' => wrapped("set", Value::Table(table)),
                _ => Ok(Value::Table(table)),
            }
        }
    }
}

/// Encodes what a script returns.
pub(super) struct Writer {
    pub(super) out: BytesMut,
    /// The client's version of the protocol.
    pub(super) is_resp3: bool,
    /// The script has chosen RESP3, so `false` is not nil.
    pub(super) has_booleans: bool,
}

impl Writer {
    pub(super) fn write(&mut self, value: &Value, depth: usize) -> Result<()> {
        match value {
            _ if depth > DEPTH_MAX => self.line(b'-', b"ERR reached lua stack limit"),
            Value::String(text) => self.text(b'$', &text.as_bytes()),
            Value::Boolean(flag) if self.has_booleans && self.is_resp3 => {
                self.line(b'#', if *flag { b"t" } else { b"f" })
            }
            Value::Boolean(flag) if self.has_booleans || *flag => {
                numbered(&mut self.out, b':', (*flag).into())
            }
            Value::Table(table) => self.table(table, depth + 1)?,
            other => number(other)
                .map_or(Reply::Nothing, |it| Reply::Int(truncated(it)))
                .write(self.is_resp3, &mut self.out),
        }
        check_size(self.out.len())
    }

    /// A line end would begin another reply. RESP2 has strings for the newer kinds.
    fn line(&mut self, kind: u8, text: &[u8]) {
        let text = Vec::from_iter(text.iter().map(|it| if b"\r\n".contains(it) { b' ' } else { *it }));
        match self.is_resp3 || b"+-".contains(&kind) {
            true => self.out.put_slice(&[&[kind][..], &text, b"\r\n"].concat()),
            false => self.text(b'$', &text),
        }
    }

    fn text(&mut self, kind: u8, text: &[u8]) {
        numbered(&mut self.out, kind, text.len() as i64);
        self.out.put_slice(text);
        self.out.put_slice(b"\r\n");
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        for name in ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"] {
            match (name, table.raw_get(name)?) {
                ("err", Value::String(text)) => self.line(b'-', &text.as_bytes()),
                ("ok", Value::String(text)) => self.line(b'+', &text.as_bytes()),
                ("double", value) if let Some(it) = number(&value) => self.line(b',', decimal(it).as_bytes()),
                ("big_number", Value::String(text)) => self.line(b'(', &text.as_bytes()),
                ("verbatim_string", Value::Table(inner)) => self.write(&inner.raw_get("string")?, depth)?,
                ("map" | "set", Value::Table(inner)) => self.pairs(&inner, name == "map", depth)?,
                _ => continue,
            }
            return Ok(());
        }
        Reply::write_length(table.sequence_values::<Value>().count(), &mut self.out);
        table.sequence_values().try_for_each(|item| self.write(&item?, depth))
    }

    fn pairs(&mut self, table: &Table, has_values: bool, depth: usize) -> Result<()> {
        let count = shape(table)?.1 as i64;
        match (self.is_resp3, has_values) {
            (true, true) => numbered(&mut self.out, b'%', count),
            (true, false) => numbered(&mut self.out, b'~', count),
            (false, _) => numbered(&mut self.out, b'*', count << u8::from(has_values)),
        }
        table.for_each(|key: Value, value: Value| {
            self.write(&key, depth)?;
            if has_values { self.write(&value, depth) } else { Ok(()) }
        })
    }
}

/// As Redis does it on x86, where all that does not fit becomes the least integer.
fn truncated(number: f64) -> i64 {
    if number < i64::MAX as f64 { number as i64 } else { i64::MIN }
}
