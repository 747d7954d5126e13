//! The library `bit`: operations on 32 bits.

use mlua::{Lua, Result, Table, Variadic};

type Unary = fn(i32) -> i32;
type Binary = fn(i32, i32) -> i32;

const UNARY: [(&str, Unary); 3] = [("tobit", |it| it), ("bnot", |it| !it), ("bswap", i32::swap_bytes)];
const BINARY: [(&str, Binary); 8] = [
    ("band", |a, b| a & b),
    ("bor", |a, b| a | b),
    ("bxor", |a, b| a ^ b),
    ("lshift", |a, b| a.wrapping_shl(b as u32)),
    ("rshift", |a, b| (a as u32).wrapping_shr(b as u32) as i32),
    ("arshift", |a, b| a.wrapping_shr(b as u32)),
    ("rol", |a, b| a.rotate_left(b as u32)),
    ("ror", |a, b| a.rotate_right(b as u32)),
];

fn bits(number: f64) -> i32 {
    number.round_ties_even() as i64 as i32
}

/// A negative number of digits asks for capitals.
fn to_hex(_: &Lua, (number, digits): (f64, Option<f64>)) -> Result<String> {
    let (all, digits) = (format!("{:08x}", bits(number)), digits.map_or(8, bits));
    let last = &all[8 - digits.unsigned_abs().min(8) as usize..];
    Ok(if digits < 0 { last.to_uppercase() } else { last.to_owned() })
}

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let library = lua.create_table_from([("tohex", lua.create_function(to_hex)?)])?;
    for (name, operation) in UNARY {
        library.set(name, lua.create_function(move |_, number| Ok(operation(bits(number))))?)?;
    }
    for (name, operation) in BINARY {
        let fold = move |_: &Lua, (first, rest): (f64, Variadic<f64>)| {
            Ok(rest.into_iter().map(bits).fold(bits(first), operation))
        };
        library.set(name, lua.create_function(fold)?)?;
    }
    Ok(library)
}
