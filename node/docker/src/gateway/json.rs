//! Parses JSON strictly: no repeated keys, and no key that a type does not have.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::error::{Refusal, quoted};

/// Most values in a body. Each needs more memory than its text, and this limits how much. A
/// container that publishes 4,000 ports has 20,000.
const VALUES_MAX: usize = 32 * 1024;
/// Why [`Reader`] stopped. Its errors have no other way out of serde.
const TOO_MANY: &str = "it has too many values";

/// # Errors
/// If the text is not one JSON value, repeats a key, or has too many values.
pub(super) fn parse(bytes: &[u8]) -> Result<Value, Refusal> {
    let mut state = State::default();
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let parsed = Reader(&mut state).deserialize(&mut deserializer).and_then(|tree| {
        deserializer.end()?;
        Ok(tree)
    });
    match (state.repeated, parsed) {
        (Some(key), _) => Err(Refusal::DuplicateKey(quoted(&key))),
        (None, Ok(tree)) => Ok(tree),
        (None, Err(_)) if state.values > VALUES_MAX => Err(Refusal::Json(TOO_MANY.to_owned())),
        // Syntax errors contain no values.
        (None, Err(error)) => Err(Refusal::Json(error.to_string())),
    }
}

#[derive(Default)]
struct State {
    values: usize,
    /// The first key that an object has twice.
    repeated: Option<String>,
}

struct Reader<'a>(&'a mut State);

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.0.values += 1;
        if self.0.values > VALUES_MAX {
            return Err(D::Error::custom(TOO_MANY));
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(Reader(self.0))? {
            list.push(item);
        }
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            let value = entries.next_value_seed(Reader(self.0))?;
            if object.contains_key(&key) {
                self.0.repeated.get_or_insert(key);
            } else {
                object.insert(key, value);
            }
        }
        Ok(object.into())
    }
}

/// Names the key, and the type that it must have. The value can be a secret.
pub(super) fn invalid_value(error: &serde_path_to_error::Error<serde_json::Error>) -> Refusal {
    let text = error.inner().to_string();
    // Serde writes the value first.
    let reason = match text.rsplit_once(", expected ") {
        Some((_, expected)) => format!("expected {expected}"),
        None if text.starts_with("missing field ") => text,
        None => "wrong type".to_owned(),
    };
    Refusal::Value { key: short_path(&error.path().to_string()), reason }
}

/// Checks that a decoded and encoded body has all that the client sent. Keys without a value
/// (`null`) may be lost: for the engine, they are the same as absent ones.
///
/// # Errors
/// Names the first key that is lost or changed.
pub(super) fn check_survived(sent: &Value, encoded: &Value) -> Result<(), Refusal> {
    compare(sent, encoded, &mut Vec::new())
}

fn compare<'a>(sent: &'a Value, encoded: &Value, path: &mut Vec<&'a str>) -> Result<(), Refusal> {
    match (sent, encoded) {
        (Value::Null, _) => Ok(()),
        (Value::Object(sent), Value::Object(encoded)) => sent.iter().try_for_each(|(key, value)| {
            path.push(key);
            match encoded.get(key) {
                Some(encoded) => compare(value, encoded, path)?,
                None if value.is_null() => {}
                None => return Err(Refusal::UnknownKey(short_path(&path.join(".")))),
            }
            path.pop();
            Ok(())
        }),
        (Value::Array(sent), Value::Array(encoded)) if sent.len() == encoded.len() => {
            sent.iter().zip(encoded).try_for_each(|(sent, encoded)| compare(sent, encoded, path))
        }
        _ if sent == encoded => Ok(()),
        _ => Err(Refusal::Value { key: short_path(&path.join(".")), reason: "wrong type".to_owned() }),
    }
}

fn short_path(path: &str) -> String {
    if path.is_empty() || path == "." { "the body".to_owned() } else { quoted(path) }
}
