//! The `bit` library of Redis scripts: operations on signed 32-bit integers.

use mlua::{Lua, Result, Table, Variadic};

type Unary = fn(i32) -> i32;
type Binary = fn(i32, i32) -> i32;

fn to_bits(number: f64) -> i32 {
    number.round_ties_even().rem_euclid(4_294_967_296.0) as u32 as i32
}

pub(crate) fn library(lua: &Lua) -> Result<Table> {
    let unary: [(_, Unary); 3] =
        [("tobit", |bits| bits), ("bnot", |bits| !bits), ("bswap", i32::swap_bytes)];
    let binary: [(_, Binary); 8] = [
        ("band", |left, right| left & right),
        ("bor", |left, right| left | right),
        ("bxor", |left, right| left ^ right),
        ("lshift", |bits, count| bits.wrapping_shl(count as u32)),
        ("rshift", |bits, count| (bits as u32).wrapping_shr(count as u32) as i32),
        ("arshift", |bits, count| bits.wrapping_shr(count as u32)),
        ("rol", |bits, count| bits.rotate_left(count as u32)),
        ("ror", |bits, count| bits.rotate_right(count as u32)),
    ];
    let library = lua.create_table()?;
    for (name, operation) in unary {
        library.set(name, lua.create_function(move |_, number| Ok(operation(to_bits(number))))?)?;
    }
    for (name, operation) in binary {
        let function = lua.create_function(move |_, (first, rest): (f64, Variadic<f64>)| {
            Ok(rest.into_iter().map(to_bits).fold(to_bits(first), operation))
        })?;
        library.set(name, function)?;
    }
    let tohex = lua.create_function(|_, (number, digits): (f64, Option<f64>)| {
        let (text, digits) = (format!("{:08x}", to_bits(number)), digits.map_or(8, to_bits));
        let text = &text[8 - digits.unsigned_abs().min(8) as usize..];
        Ok(if digits < 0 { text.to_uppercase() } else { text.to_owned() })
    })?;
    library.set("tohex", tohex)?;
    Ok(library)
}
