//! `BITFIELD`: integers of any width within a string.

use super::bits::{BAD_OFFSET, bit, set_bit};
use super::{Outcome, Run, SYNTAX, integer, is, next};
use crate::number::parse_i64;
use crate::reply::Reply;

#[derive(Clone, Copy)]
enum Action {
    Get,
    Set(i64),
    Add(i64),
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

struct Field {
    action: Action,
    overflow: Overflow,
    is_signed: bool,
    bits: usize,
    offset: usize,
}

impl Field {
    fn min(&self) -> i128 {
        if self.is_signed { -(1 << (self.bits - 1)) } else { 0 }
    }

    fn wrap(&self, number: i128) -> i128 {
        (number - self.min()).rem_euclid(1 << self.bits) + self.min()
    }

    fn read(&self, text: &[u8]) -> i128 {
        let offsets = self.offset..self.offset + self.bits;
        self.wrap(offsets.fold(0, |number, offset| number << 1 | i128::from(bit(text, offset))))
    }

    /// The number to store in place of `wanted`, if any.
    fn fit(&self, wanted: i128) -> Option<i128> {
        match self.overflow {
            Overflow::Wrap => Some(self.wrap(wanted)),
            Overflow::Saturate => Some(wanted.clamp(self.min(), self.min() + (1 << self.bits) - 1)),
            Overflow::Fail => (self.wrap(wanted) == wanted).then_some(wanted),
        }
    }
}

fn parse_type(arg: &[u8]) -> Outcome<(bool, usize)> {
    match (arg.first(), arg.get(1..).and_then(parse_i64)) {
        (Some(b'i'), Some(bits @ 1..=64)) => Ok((true, bits as usize)),
        (Some(b'u'), Some(bits @ 1..=63)) => Ok((false, bits as usize)),
        _ => Err("ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.".into()),
    }
}

impl Run<'_> {
    fn parse_fields(&self, mut rest: &[&[u8]]) -> Outcome<Vec<Field>> {
        let (mut fields, mut overflow) = (Vec::new(), Overflow::Wrap);
        while let Some(option) = rest.split_off_first() {
            if is(option, "overflow") {
                overflow = match &next(&mut rest)?.to_ascii_lowercase()[..] {
                    b"wrap" => Overflow::Wrap,
                    b"sat" => Overflow::Saturate,
                    b"fail" => Overflow::Fail,
                    _ => return Err("ERR Invalid OVERFLOW type specified".into()),
                };
                continue;
            }
            let (kind, offset) = (next(&mut rest)?, next(&mut rest)?);
            let action = match &option.to_ascii_lowercase()[..] {
                b"get" => Action::Get,
                b"set" => Action::Set(integer(next(&mut rest)?)?),
                b"incrby" => Action::Add(integer(next(&mut rest)?)?),
                _ => return Err(SYNTAX),
            };
            if !self.command.is_write() && !matches!(action, Action::Get) {
                return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
            }
            let (is_signed, bits) = parse_type(kind)?;
            let offset = self.bit_offset(match offset {
                [b'#', index @ ..] => {
                    parse_i64(index).and_then(|index| index.checked_mul(bits as i64))
                }
                _ => parse_i64(offset),
            })?;
            self.bit_offset(Some((offset + bits - 1) as i64)).or(Err(BAD_OFFSET))?;
            fields.push(Field { action, overflow, is_signed, bits, offset });
        }
        Ok(fields)
    }

    pub(super) fn bitfield(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let fields = self.parse_fields(&args[2..])?;
        let key = self.key(args[1]);
        self.text(key)?;
        reply.array(fields.len());
        for field in fields {
            let text = self.text(key)?.unwrap_or_default();
            let old = field.read(text);
            let (new, shown) = match field.action {
                Action::Get => (None, Some(old)),
                Action::Set(value) => {
                    let new = field.fit(if field.is_signed {
                        value.into()
                    } else {
                        (value as u64).into()
                    });
                    (new, new.map(|_| old))
                }
                Action::Add(step) => {
                    (field.fit(old + i128::from(step)), field.fit(old + i128::from(step)))
                }
            };
            match shown {
                Some(number) => reply.integer(number as i64),
                None => reply.null(),
            }

            let range = field.offset / 8..(field.offset + field.bits).div_ceil(8);
            let Some(new) = new.filter(|new| *new != old || text.len() < range.end) else {
                continue;
            };
            let mut bytes =
                Vec::from_iter(range.clone().map(|index| text.get(index).copied().unwrap_or(0)));
            for index in 0..field.bits {
                set_bit(
                    &mut bytes,
                    field.offset % 8 + index,
                    new >> (field.bits - 1 - index) & 1 == 1,
                );
            }
            self.patch(key, range.start as u64, &bytes)?;
        }
        Ok(())
    }
}
