//! Checks a line of JSON (RFC 8259) and finds the values at some paths, in one pass and without
//! building a tree.
//!
//! A path is keys and array indexes joined by dots. A key may itself contain dots.

use wide::u8x16;

/// Maximum number of paths, which are tracked as the bits of a number.
pub(super) const MAX_PATHS: usize = 64;
const MAX_DEPTH: u32 = 256;

/// The offset at which a line stops being valid JSON.
type Parsed<T> = Result<T, usize>;

/// The paths that lead through the current value.
#[derive(Clone, Copy)]
struct Route {
    /// A bit for each path.
    paths: u64,
    /// Length of the part of these paths that leads to the current value, with its dot.
    matched: usize,
    depth: u32,
}

/// Parses the line that `text` starts with, and returns the offset of its LF. `found` gets the JSON
/// text of the value at each path, or an empty text.
pub(super) fn parse_line<'a>(
    text: &'a [u8],
    paths: &[Vec<u8>],
    found: &mut [&'a [u8]],
) -> Parsed<usize> {
    found.fill(&[]);
    let all = u64::MAX.checked_shr((MAX_PATHS - paths.len()) as u32).unwrap_or(0);
    let mut parser = Parser { text, paths, found };
    let start = parser.skip_space(0);
    if !matches!(parser.byte(start), b'{' | b'[') {
        return Err(start);
    }
    let end = parser.container(start, Route { paths: all, matched: 0, depth: 0 })?;
    let end = parser.skip_space(end);
    if parser.byte(end) == b'\n' { Ok(end) } else { Err(end) }
}

struct Parser<'a, 'b> {
    text: &'a [u8],
    paths: &'b [Vec<u8>],
    found: &'b mut [&'a [u8]],
}

/// Each method takes the offset at which its construct starts, and returns the offset after it.
impl Parser<'_, '_> {
    #[inline]
    fn byte(&self, at: usize) -> u8 {
        self.text.get(at).copied().unwrap_or(b'\n')
    }

    #[inline]
    fn skip_space(&self, mut at: usize) -> usize {
        while matches!(self.byte(at), b' ' | b'\t' | b'\r') {
            at += 1;
        }
        at
    }

    /// An object or an array.
    fn container(&mut self, start: usize, route: Route) -> Parsed<usize> {
        if route.depth == MAX_DEPTH {
            return Err(start);
        }
        let close = if self.byte(start) == b'{' { b'}' } else { b']' };
        let mut at = self.skip_space(start + 1);
        if self.byte(at) == close {
            return Ok(at + 1);
        }
        let mut index = 0_usize;
        loop {
            let (ending, inner) = if close == b'}' {
                let (end, has_escapes) = self.string(at)?;
                let key = &self.text[at + 1..end - 1];
                at = self.skip_space(end);
                if self.byte(at) != b':' {
                    return Err(at);
                }
                at = self.skip_space(at + 1);
                if has_escapes { self.follow_escaped(route, key) } else { self.follow(route, key) }
            } else if route.paths == 0 {
                self.follow(route, &[])
            } else {
                self.follow(route, index.to_string().as_bytes())
            };
            let end = self.value(at, inner)?;
            for path in bits(ending) {
                self.found[path] = &self.text[at..end];
            }
            at = self.skip_space(end);
            match self.byte(at) {
                b',' => at = self.skip_space(at + 1),
                byte if byte == close => return Ok(at + 1),
                _ => return Err(at),
            }
            index += 1;
        }
    }

    /// The paths that end at this key, and the route of those that go on.
    #[inline]
    fn follow(&self, route: Route, key: &[u8]) -> (u64, Route) {
        let end = route.matched + key.len();
        let (mut ending, mut continuing) = (0, 0);
        for number in bits(route.paths) {
            let path = &self.paths[number];
            let ends = path.len() == end;
            if (ends || path.get(end) == Some(&b'.'))
                && path[route.matched..end].iter().zip(key).all(|(one, other)| one == other)
            {
                *(if ends { &mut ending } else { &mut continuing }) |= 1 << number;
            }
        }
        (ending, Route { paths: continuing, matched: end + 1, depth: route.depth + 1 })
    }

    #[cold]
    fn follow_escaped(&self, route: Route, key: &[u8]) -> (u64, Route) {
        let mut plain = Vec::new();
        push_unescaped(key, &mut plain);
        self.follow(route, &plain)
    }

    #[inline]
    fn value(&mut self, at: usize, route: Route) -> Parsed<usize> {
        let word =
            |word: &[u8]| self.text[at..].starts_with(word).then(|| at + word.len()).ok_or(at);
        match self.byte(at) {
            b'"' => self.string(at).map(|(end, _)| end),
            b'{' | b'[' => self.container(at, route),
            b't' => word(b"true"),
            b'f' => word(b"false"),
            b'n' => word(b"null"),
            _ => self.number(at),
        }
    }

    #[inline]
    fn number(&self, start: usize) -> Parsed<usize> {
        let mut at = start + usize::from(self.byte(start) == b'-');
        at = if self.byte(at) == b'0' { at + 1 } else { self.digits(at)? };
        if self.byte(at) == b'.' {
            at = self.digits(at + 1)?;
        }
        if matches!(self.byte(at), b'e' | b'E') {
            at = self.digits(at + 1 + usize::from(matches!(self.byte(at + 1), b'+' | b'-')))?;
        }
        Ok(at)
    }

    #[inline]
    fn digits(&self, start: usize) -> Parsed<usize> {
        let mut at = start;
        while self.byte(at).is_ascii_digit() {
            at += 1;
        }
        if at > start { Ok(at) } else { Err(at) }
    }

    /// The second result is whether the string has escapes.
    #[inline(always)]
    fn string(&self, start: usize) -> Parsed<(usize, bool)> {
        if self.byte(start) != b'"' {
            return Err(start);
        }
        let (mut at, mut has_escapes) = (start + 1, false);
        loop {
            at = next_special(self.text, at);
            match self.byte(at) {
                b'"' => return Ok((at + 1, has_escapes)),
                b'\\' => (at, has_escapes) = (self.escape(at)?, true),
                _ => return Err(at),
            }
        }
    }

    fn escape(&self, at: usize) -> Parsed<usize> {
        match self.byte(at + 1) {
            b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't' => Ok(at + 2),
            b'u' if code_unit(&self.text[at..]).is_some() => Ok(at + 6),
            _ => Err(at),
        }
    }
}

/// The positions of the bits that are set.
#[inline]
fn bits(mut set: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let lowest = (set != 0).then(|| set.trailing_zeros() as usize)?;
        set &= set - 1;
        Some(lowest)
    })
}

/// The offset of the next quote, backslash or control character.
#[inline(always)]
fn next_special(text: &[u8], mut at: usize) -> usize {
    while let Some(lane) = text[at..].first_chunk() {
        let lane = u8x16::new(*lane);
        let controls = lane.min(u8x16::splat(0x1f)).cmp_eq(lane);
        let found = lane.cmp_eq(u8x16::splat(b'"')) | lane.cmp_eq(u8x16::splat(b'\\')) | controls;
        match found.move_mask() {
            0 => at += 16,
            mask => return at + mask.trailing_zeros() as usize,
        }
    }
    at + text[at..].iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | ..0x20)).count()
}

/// The value of the escape `\uXXXX` that `text` starts with.
fn code_unit(text: &[u8]) -> Option<u16> {
    let digits = text.strip_prefix(b"\\u")?.get(..4)?;
    digits
        .iter()
        .try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
}

/// Appends the content of a valid string. Half of a surrogate pair becomes U+FFFD.
pub(super) fn push_unescaped(mut content: &[u8], out: &mut Vec<u8>) {
    while let Some(at) = memchr::memchr(b'\\', content) {
        out.extend_from_slice(&content[..at]);
        content = &content[at..];
        if content[1] == b'u' {
            let units =
                std::iter::from_fn(|| code_unit(content).inspect(|_| content = &content[6..]));
            for character in char::decode_utf16(units) {
                let character = character.unwrap_or(char::REPLACEMENT_CHARACTER);
                out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            }
            continue;
        }
        out.push(match content[1] {
            b'b' => 0x08,
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            other => other,
        });
        content = &content[2..];
    }
    out.extend_from_slice(content);
}
