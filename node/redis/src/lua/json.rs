//! The library `cjson`. Its strings are bytes, which need not be UTF-8, and it has rules of its own
//! for arrays and numbers. So a general library would give other results.

use mlua::{Lua, LuaString, Result, Table, Value};

use super::{check_size, fail, number, shape};

const DEPTH_MAX: usize = 1_000;
/// Bytes, and their letters after a backslash.
const ESCAPES: [(u8, u8); 8] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'/', b'/'),
    (8, b'b'),
    (12, b'f'),
    (b'\n', b'n'),
    (b'\r', b'r'),
    (b'\t', b't'),
];

/// They last for one script, since the next one may run on another host.
#[derive(Clone, Copy, Default)]
pub(super) struct Settings {
    encode_depth: Option<usize>,
    decode_depth: Option<usize>,
    encodes_any_number: bool,
}

type Setter = fn(&mut Settings, &Value);

const SETTERS: [(&str, Setter); 4] = [
    ("encode_max_depth", |all, new| all.encode_depth = new.as_usize().filter(|it| *it < DEPTH_MAX)),
    ("decode_max_depth", |all, new| all.decode_depth = new.as_usize().filter(|it| *it < DEPTH_MAX)),
    ("encode_invalid_numbers", |all, new| all.encodes_any_number = new.as_boolean() == Some(true)),
    ("encode_keep_buffer", |_, _| ()),
];

fn settings(lua: &Lua) -> Settings {
    lua.app_data_ref().map(|it| *it).unwrap_or_default()
}

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let encode = lua.create_function(|lua, value: Value| {
        let mut out = Vec::new();
        write(lua, &value, 1, &mut out).and_then(|()| lua.create_string(out))
    })?;
    let decode = lua.create_function(|lua, text: LuaString| {
        let mut reader = Reader { lua, text: &text.as_bytes(), at: 0 };
        let value = reader.value(1)?;
        if reader.rest().is_empty() { Ok(value) } else { reader.expected("the end") }
    })?;
    let library = lua.create_table_from([("encode", encode), ("decode", decode)])?;
    for (name, setter) in SETTERS {
        let set = move |lua: &Lua, new: Value| {
            lua.app_data_mut().into_iter().for_each(|mut all| setter(&mut all, &new));
            Ok(new)
        };
        library.set(name, lua.create_function(set)?)?;
    }
    library.set("null", Value::NULL).map(|()| library)
}

fn write(lua: &Lua, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    match value {
        _ if value.is_nil() || value.is_null() => out.extend(b"null"),
        Value::Boolean(flag) => out.extend(flag.to_string().bytes()),
        Value::String(text) => write_text(&text.as_bytes(), out)?,
        Value::Table(table) => write_table(lua, table, depth, out)?,
        _ => match number(value).zip(lua.coerce_string(value.clone())?) {
            Some((it, text)) if it.is_finite() || settings(lua).encodes_any_number => {
                out.extend(&*text.as_bytes())
            }
            Some(_) => return fail("Cannot serialise number: must not be NaN or Inf"),
            None => return fail(format!("Cannot serialise {}: type not supported", value.type_name())),
        },
    }
    check_size(out.len())
}

fn write_text(text: &[u8], out: &mut Vec<u8>) -> Result<()> {
    out.push(b'"');
    for byte in text {
        match ESCAPES.iter().find(|it| it.0 == *byte) {
            Some((_, letter)) => out.extend([b'\\', *letter]),
            None if byte.is_ascii_control() => out.extend(format!("\\u{byte:04x}").bytes()),
            None => out.push(*byte),
        }
        check_size(out.len())?;
    }
    out.push(b'"');
    Ok(())
}

fn write_table(lua: &Lua, table: &Table, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    if depth > settings(lua).encode_depth.unwrap_or(DEPTH_MAX) {
        return fail(format!("Cannot serialise, excessive nesting ({depth})"));
    }
    let item = |value: Value, out: &mut Vec<u8>| write(lua, &value, depth + 1, out).map(|()| out.push(b','));
    let end = match shape(table)? {
        (Some(last), count) if last > 10.max(2 * count) => {
            return fail("Cannot serialise table: excessively sparse array");
        }
        (Some(last @ 1..), _) => {
            out.push(b'[');
            (1..=last).try_for_each(|place| item(table.raw_get(place)?, out)).map(|()| b']')?
        }
        _ => {
            out.push(b'{');
            table.for_each(|key: Value, value| {
                let Some(key) = lua.coerce_string(key)? else {
                    return fail("Cannot serialise table: table key must be a number or string");
                };
                write_text(&key.as_bytes(), out)?;
                out.push(b':');
                item(value, out)
            })?;
            b'}'
        }
    };
    out.pop_if(|last| *last == b',');
    out.push(end);
    Ok(())
}

struct Reader<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    /// Skips white space.
    fn rest(&mut self) -> &'a [u8] {
        let rest = self.text[self.at..].trim_ascii_start();
        self.at = self.text.len() - rest.len();
        rest
    }

    fn take(&mut self, word: &str) -> bool {
        let is_next = self.rest().starts_with(word.as_bytes());
        self.at += if is_next { word.len() } else { 0 };
        is_next
    }

    fn expected<T>(&self, what: &str) -> Result<T> {
        fail(format!("Expected {what} but found invalid token at character {}", self.at + 1))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        for (word, value) in
            [("null", Value::NULL), ("true", Value::Boolean(true)), ("false", Value::Boolean(false))]
        {
            if self.take(word) {
                return Ok(value);
            }
        }
        match self.rest() {
            [b'"', ..] => self.string(),
            [b'[', ..] => self.table("]", depth),
            [b'{', ..] => self.table("}", depth),
            rest => {
                let len =
                    rest.iter().take_while(|it| it.is_ascii_alphanumeric() || b"+-.".contains(it)).count();
                let number =
                    String::from_utf8_lossy(&rest[..len]).parse().or_else(|_| self.expected("value"))?;
                self.at += len;
                Ok(Value::Number(number))
            }
        }
    }

    fn table(&mut self, end: &str, depth: usize) -> Result<Value> {
        self.at += 1;
        if depth > settings(self.lua).decode_depth.unwrap_or(DEPTH_MAX) {
            return fail(format!("Found too many nested data structures ({depth}) at character {}", self.at));
        }
        let (table, mut count) = (self.lua.create_table()?, 0);
        while !self.take(end) {
            if count > 0 && !self.take(",") {
                return self.expected("comma or end");
            }
            count += 1;
            let key = if end == "]" { Value::Integer(count) } else { self.string()? };
            if key.is_string() && !self.take(":") {
                return self.expected("colon");
            }
            table.raw_set(key, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn string(&mut self) -> Result<Value> {
        match self.take("\"").then(|| self.unescaped()).flatten() {
            Some(bytes) => self.lua.create_string(bytes).map(Value::String),
            None => self.expected("string"),
        }
    }

    fn unescaped(&mut self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        loop {
            let mut units = Vec::new();
            while let Some([b'\\', b'u', hex @ ..]) = self.text.get(self.at..self.at + 6) {
                units.push(u16::from_str_radix(std::str::from_utf8(hex).ok()?, 16).ok()?);
                self.at += 6;
            }
            bytes.extend(String::from_utf16(&units).ok()?.bytes());
            let (byte, len) = match self.text[self.at..] {
                [] => return None,
                [b'"', ..] => return self.take("\"").then_some(bytes),
                [b'\\', letter, ..] => (ESCAPES.iter().find(|it| it.1 == letter)?.0, 2),
                [byte, ..] => (byte, 1),
            };
            bytes.push(byte);
            self.at += len;
        }
    }
}
