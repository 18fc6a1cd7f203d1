//! Lua's patterns, with a time limit.
//!
//! The matcher of Lua 5.1 can backtrack for hours without a hook being called, and a long pattern
//! overflows its stack. `sandbox.lua` builds `find`, `match`, `gmatch` and `gsub` on this one.

use mlua::{Error, Lua, LuaString, MultiValue, Result, Value};

use crate::timer::Timer;

const MAX_DEPTH: usize = 200;
const MAX_CAPTURES: usize = 32;
/// Bytes that are examined between checks of the time.
const CHECK_STEPS: usize = 1 << 16;

#[derive(Clone, Copy)]
enum Capture {
    Open(usize),
    Closed(usize, usize),
    Position(usize),
}

struct Matcher<'a> {
    text: &'a [u8],
    captures: Vec<Capture>,
    timer: &'a Timer,
    steps: usize,
}

/// Works like `string.find`. The mode is `pattern`, `plain`, or `unanchored` for a literal `^`.
pub(crate) fn search(
    lua: &Lua,
    timer: &Timer,
    (text, pattern, start, mode): (LuaString, LuaString, Option<f64>, LuaString),
) -> Result<MultiValue> {
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let start = match start.unwrap_or(1.0) as i64 {
        start @ 0.. => (start.max(1) as usize - 1).min(text.len()),
        start => text.len().saturating_sub(start.unsigned_abs() as usize),
    };
    let (pattern, last_start) = match pattern.strip_prefix(b"^") {
        Some(rest) if mode == "pattern" => (rest, start),
        _ => (&*pattern, text.len()),
    };
    let is_plain = mode == "plain" || !pattern.iter().any(|byte| b"$*+?.([%-".contains(byte));
    let mut matcher = Matcher { text: &text, captures: Vec::new(), timer, steps: 0 };
    for first in start..=last_start {
        let end = if is_plain {
            matcher.literal(first, pattern)?
        } else {
            matcher.at(first, pattern, 0)?
        };
        let Some(end) = end else { continue };
        let mut values = vec![Value::Number(first as f64 + 1.0), Value::Number(end as f64)];
        for capture in matcher.captures {
            values.push(match capture {
                Capture::Open(_) => return Err(Error::runtime("unfinished capture")),
                Capture::Closed(from, to) => Value::String(lua.create_string(&text[from..to])?),
                Capture::Position(position) => Value::Number(position as f64 + 1.0),
            });
        }
        return Ok(MultiValue::from_vec(values));
    }
    Ok(MultiValue::from_vec(vec![Value::Nil]))
}

impl Matcher<'_> {
    fn spend(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        if self.steps > CHECK_STEPS {
            self.steps = 0;
            self.timer.check()?;
        }
        Ok(())
    }

    fn literal(&mut self, position: usize, literal: &[u8]) -> Result<Option<usize>> {
        self.spend(1 + literal.len())?;
        Ok(self.text[position..].starts_with(literal).then_some(position + literal.len()))
    }

    /// The end of a match of `pattern` at `position`. A failure leaves the captures unchanged.
    fn at(
        &mut self,
        mut position: usize,
        mut pattern: &[u8],
        depth: usize,
    ) -> Result<Option<usize>> {
        if depth > MAX_DEPTH {
            return Err(Error::runtime("pattern too complex"));
        }
        loop {
            self.spend(1)?;
            let (end, rest) = match pattern {
                [] => return Ok(Some(position)),
                [b'$'] => return Ok((position == self.text.len()).then_some(position)),
                [b'(', b')', rest @ ..] => {
                    return self.open(Capture::Position(position), position, rest, depth);
                }
                [b'(', rest @ ..] => {
                    return self.open(Capture::Open(position), position, rest, depth);
                }
                [b')', rest @ ..] => return self.close(position, rest, depth),
                [b'%', b'b', open, close, rest @ ..] => {
                    (self.balanced(position, *open, *close)?, rest)
                }
                [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
                [b'%', b'f', rest @ ..] => self.frontier(position, rest)?,
                [b'%', digit @ b'0'..=b'9', rest @ ..] => {
                    match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
                        Some(&Capture::Closed(from, to)) => {
                            (self.literal(position, &self.text[from..to])?, rest)
                        }
                        _ => return Err(Error::runtime("invalid capture index")),
                    }
                }
                _ => match split_class(pattern)? {
                    (class, [kind @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        return self.repeat(position, (class, *kind), rest, depth + 1);
                    }
                    (class, rest) => (self.single(position, class)?.then_some(position + 1), rest),
                },
            };
            let Some(end) = end else { return Ok(None) };
            (position, pattern) = (end, rest);
        }
    }

    fn single(&mut self, position: usize, class: &[u8]) -> Result<bool> {
        self.spend(class.len())?;
        Ok(self.text.get(position).is_some_and(|&byte| in_class(class, byte)))
    }

    fn repeat(
        &mut self,
        position: usize,
        (class, kind): (&[u8], u8),
        rest: &[u8],
        depth: usize,
    ) -> Result<Option<usize>> {
        let mut end = position;
        while !(kind == b'?' && end > position) {
            if kind == b'-'
                && let Some(found) = self.at(end, rest, depth)?
            {
                return Ok(Some(found));
            }
            if !self.single(end, class)? {
                break;
            }
            end += 1;
        }
        if kind != b'-' {
            for end in (position + usize::from(kind == b'+')..=end).rev() {
                if let Some(found) = self.at(end, rest, depth)? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    fn open(
        &mut self,
        capture: Capture,
        position: usize,
        rest: &[u8],
        depth: usize,
    ) -> Result<Option<usize>> {
        if self.captures.len() == MAX_CAPTURES {
            return Err(Error::runtime("too many captures"));
        }
        self.captures.push(capture);
        let end = self.at(position, rest, depth + 1)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, position: usize, rest: &[u8], depth: usize) -> Result<Option<usize>> {
        let open =
            self.captures.iter().enumerate().rev().find_map(|(index, capture)| match capture {
                Capture::Open(start) => Some((index, *start)),
                _ => None,
            });
        let (index, start) = open.ok_or_else(|| Error::runtime("invalid pattern capture"))?;
        self.captures[index] = Capture::Closed(start, position);
        let end = self.at(position, rest, depth + 1)?;
        if end.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(end)
    }

    fn balanced(&mut self, position: usize, open: u8, close: u8) -> Result<Option<usize>> {
        if self.text.get(position) != Some(&open) {
            return Ok(None);
        }
        let mut level = 1;
        for index in position + 1..self.text.len() {
            self.spend(1)?;
            if self.text[index] == close {
                level -= 1;
            } else if self.text[index] == open {
                level += 1;
            }
            if level == 0 {
                return Ok(Some(index + 1));
            }
        }
        Ok(None)
    }

    fn frontier<'p>(
        &mut self,
        position: usize,
        pattern: &'p [u8],
    ) -> Result<(Option<usize>, &'p [u8])> {
        if !pattern.starts_with(b"[") {
            return Err(Error::runtime("missing '[' after '%f' in pattern"));
        }
        let (class, rest) = split_class(pattern)?;
        self.spend(class.len())?;
        let is_member = |index: usize| in_class(class, self.text.get(index).copied().unwrap_or(0));
        let is_frontier = !is_member(position.wrapping_sub(1)) && is_member(position);
        Ok((is_frontier.then_some(position), rest))
    }
}

/// Splits off the first character class of a pattern that is not empty.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8])> {
    let length = match pattern {
        [b'%'] => return Err(Error::runtime("malformed pattern (ends with '%')")),
        [b'%', ..] => 2,
        [b'[', rest @ ..] => {
            let mut index = 1 + usize::from(rest.starts_with(b"^"));
            // The first member of a set may be `]`.
            loop {
                let member = pattern.get(index);
                let member =
                    member.ok_or_else(|| Error::runtime("malformed pattern (missing ']')"))?;
                index += 1 + usize::from(*member == b'%');
                if pattern.get(index) == Some(&b']') {
                    break index + 1;
                }
            }
        }
        _ => 1,
    };
    Ok(pattern.split_at(length))
}

fn in_class(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => in_named_class(*letter, byte),
        [b'[', b'^', members @ .., _] => !in_set(members, byte),
        [b'[', members @ .., _] => in_set(members, byte),
        _ => class == [byte],
    }
}

fn in_set(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, rest) = match members {
            [] => return false,
            [b'%', letter, rest @ ..] => (in_named_class(*letter, byte), rest),
            [from, b'-', to, rest @ ..] => ((*from..=*to).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        if is_member {
            return true;
        }
        members = rest;
    }
}

fn in_named_class(letter: u8, byte: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_member != letter.is_ascii_uppercase()
}
