//! Commands on the bits of a string. Bit 0 is the highest of the first byte.

use std::ops::Range;

use super::{Outcome, Run, SYNTAX, integer, is};
use crate::effect::Op;
use crate::number::parse_i64;
use crate::reply::Reply;

pub(super) const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";

/// Bits beyond the string are 0.
pub(super) fn bit(text: &[u8], offset: usize) -> bool {
    text.get(offset / 8).is_some_and(|byte| byte >> (7 - offset % 8) & 1 == 1)
}

pub(super) fn set_bit(text: &mut [u8], offset: usize, is_set: bool) {
    let shift = 7 - offset % 8;
    text[offset / 8] = text[offset / 8] & !(1 << shift) | u8::from(is_set) << shift;
}

/// A range as `BITCOUNT` and `BITPOS` take it.
struct Span {
    first: i64,
    last: i64,
    /// The number of bits in a position.
    unit: i64,
}

impl Span {
    fn parse(args: &[&[u8]]) -> Outcome<Self> {
        let number =
            |position: usize, default| args.get(position).map_or(Ok(default), |arg| integer(arg));
        let (first, last) = (number(0, 0)?, number(1, -1)?);
        let unit = match args.get(2..).unwrap_or_default() {
            [] => 8,
            [unit] if is(unit, "byte") => 8,
            [unit] if is(unit, "bit") => 1,
            _ => return Err(SYNTAX),
        };
        Ok(Self { first, last, unit })
    }

    /// The bytes of the range, each with its offset in bits and the mask of its bits in the range.
    fn masked<'a>(
        &self,
        text: &'a [u8],
    ) -> (Range<usize>, impl Iterator<Item = (usize, u8, u8)> + use<'a>) {
        let length = text.len() as i64 * 8 / self.unit;
        let resolve = |index: i64| if index < 0 { (index + length).max(0) } else { index };
        let (first, last) = (resolve(self.first), resolve(self.last).min(length - 1));
        let (start, end) = match first > last {
            true => (0, 0),
            false => ((first * self.unit) as usize, ((last + 1) * self.unit) as usize),
        };
        let bytes = (start / 8..end.div_ceil(8)).map(move |index| {
            let (before, after) =
                (start.saturating_sub(8 * index), (8 * index + 8).saturating_sub(end));
            (8 * index, text[index], (0xff >> before) & (0xff << after))
        });
        (start..end, bytes)
    }
}

impl Run<'_> {
    pub(super) fn bit_offset(&self, offset: Option<i64>) -> Outcome<usize> {
        let offset = offset.and_then(|offset| usize::try_from(offset).ok());
        Ok(offset
            .filter(|offset| offset / 8 < self.keyspace.config.max_value_bytes)
            .ok_or(BAD_OFFSET)?)
    }

    pub(super) fn setbit(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let offset = self.bit_offset(parse_i64(args[2]))?;
        let Some(value @ (0 | 1)) = parse_i64(args[3]) else {
            return Err("ERR bit is not an integer or out of range".into());
        };
        let key = self.key(args[1]);
        let old = self.text(key)?.and_then(|text| text.get(offset / 8)).copied();
        let mut byte = [old.unwrap_or(0)];
        reply.integer(bit(&byte, offset % 8).into());
        set_bit(&mut byte, offset % 8, value == 1);
        if old != Some(byte[0]) {
            self.patch(key, offset as u64 / 8, &byte)?;
        }
        Ok(())
    }

    pub(super) fn getbit(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let offset =
            parse_i64(args[2]).and_then(|offset| u32::try_from(offset).ok()).ok_or(BAD_OFFSET)?;
        let key = self.key(args[1]);
        reply.integer(bit(self.text(key)?.unwrap_or_default(), offset as usize).into());
        Ok(())
    }

    pub(super) fn bitcount(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let span = Span::parse(&args[2..])?;
        let key = self.key(args[1]);
        let (_, bytes) = span.masked(self.text(key)?.unwrap_or_default());
        let count = bytes.map(|(_, byte, mask)| i64::from((byte & mask).count_ones())).sum();
        reply.integer(if span.last < span.first && span.first < 0 { 0 } else { count });
        Ok(())
    }

    pub(super) fn bitpos(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let wanted @ (0 | 1) = integer(args[2])? else {
            return Err("ERR The bit argument must be 1 or 0.".into());
        };
        let span = Span::parse(&args[3..])?;
        let key = self.key(args[1]);
        let Some(text) = self.text(key)? else {
            reply.integer(-wanted);
            return Ok(());
        };
        let (bits, mut bytes) = span.masked(text);
        let found = bytes.find_map(|(offset, byte, mask)| {
            let matching = if wanted == 1 { byte } else { !byte } & mask;
            (matching != 0).then(|| offset + matching.leading_zeros() as usize)
        });
        // Without an end, the string continues with zeros.
        let beyond = (wanted == 0 && args.len() < 5 && !bits.is_empty()).then_some(bits.end);
        reply.integer(found.or(beyond).map_or(-1, |offset| offset as i64));
        Ok(())
    }

    pub(super) fn bitop(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let operation =
            ["and", "or", "xor", "not"].into_iter().find(|name| is(args[1], name)).ok_or(SYNTAX)?;
        if operation == "not" && args.len() != 4 {
            return Err("ERR BITOP NOT must be called with a single source key.".into());
        }
        let keys = Vec::from_iter(args[2..].iter().map(|name| self.key(name)));
        let mut result = self.text(keys[1])?.unwrap_or_default().to_vec();
        for key in &keys[2..] {
            let text = self.text(*key)?.unwrap_or_default();
            result.resize(result.len().max(text.len()), 0);
            let (overlap, rest) = result.split_at_mut(text.len());
            let pairs = overlap.iter_mut().zip(text);
            match operation {
                "and" => {
                    pairs.for_each(|(byte, other)| *byte &= other);
                    rest.fill(0);
                }
                "or" => pairs.for_each(|(byte, other)| *byte |= other),
                _ => pairs.for_each(|(byte, other)| *byte ^= other),
            }
        }
        if operation == "not" {
            result.iter_mut().for_each(|byte| *byte = !*byte);
        }

        if result.is_empty() {
            self.delete(keys[0]);
        } else {
            self.commit(Op::Set, keys[0], 0, &[&result]);
        }
        reply.integer(result.len() as i64);
        Ok(())
    }
}
