//! The parser of requests: arrays of bulk strings, and inline commands.
//!
//! Arguments stay in the connection's buffer. The parser keeps its position in an incomplete
//! request, so a request that arrives in many pieces is read once.

mod inline;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Range;

use synod_redis_keyspace::parse_i64;

/// Maximum length of an inline command.
const MAX_INLINE_BYTES: usize = 64 << 10;
/// Maximum length of a line such as `$5`, with its line end.
const MAX_HEADER_BYTES: usize = 24;
/// Number of argument positions for which a parser keeps memory between requests.
const KEPT_SPANS: usize = 256;

#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestLimits {
    /// Maximum length, with all framing. Below 4 GiB.
    pub bytes: usize,
    /// Maximum number of arguments, with the command's name.
    pub arguments: usize,
}

/// The reason why a connection's input cannot be parsed. The connection must be closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ProtocolError {
    ArgumentCount,
    BulkLength,
    ExpectedBulk(u8),
    ExpectedLineEnd,
    TooLarge(usize),
    InlineTooLarge,
    UnbalancedQuotes,
    /// The input is an HTTP request, which a web page can make a browser send.
    Http,
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ERR Protocol error: ")?;
        match self {
            Self::ArgumentCount => f.write_str("invalid multibulk length"),
            Self::BulkLength => f.write_str("invalid bulk length"),
            Self::ExpectedBulk(byte) => write!(f, "expected '$', got '{}'", byte.escape_ascii()),
            Self::ExpectedLineEnd => f.write_str("expected CRLF after an argument"),
            Self::TooLarge(limit) => {
                write!(f, "invalid bulk length: a request has at most {limit} bytes")
            }
            Self::InlineTooLarge => f.write_str("too big inline request"),
            Self::UnbalancedQuotes => f.write_str("unbalanced quotes in request"),
            Self::Http => f.write_str("this port speaks the Redis protocol, not HTTP"),
        }
    }
}

/// Parses the requests of one connection.
#[derive(Default, Debug)]
pub(crate) struct Parser {
    /// Positions of the arguments, relative to the start of the request.
    spans: Vec<Range<u32>>,
    /// Number of bytes of an incomplete request that have been examined.
    position: usize,
    /// Number of arguments that the incomplete request still lacks.
    missing: usize,
}

impl Parser {
    /// Parses the request at the start of `input`, and returns its length if it is complete. After
    /// `None`, call again with the same start and more bytes. A request may have no arguments.
    ///
    /// The quotes and escapes of an inline command are removed in place.
    pub(crate) fn parse(
        &mut self,
        input: &mut [u8],
        limits: RequestLimits,
    ) -> Result<Option<usize>, ProtocolError> {
        if self.position == 0 {
            self.spans.clear();
        }
        let length = match input.first() {
            None => None,
            Some(b'*') => self.parse_array(input, limits)?,
            Some(_) => self.parse_inline(input, limits)?,
        };
        if length.is_some() {
            self.position = 0;
        }
        Ok(length)
    }

    /// Calls `run` with the arguments of the `request` that was just parsed.
    #[inline]
    pub(crate) fn with_arguments<T>(&self, request: &[u8], run: impl FnOnce(&[&[u8]]) -> T) -> T {
        let mut few: [&[u8]; 8] = [&[]; 8];
        let many: Vec<&[u8]>;
        let arguments = if self.spans.len() <= few.len() {
            few.iter_mut().zip(self.arguments(request)).for_each(|(to, from)| *to = from);
            &few[..self.spans.len()]
        } else {
            many = self.arguments(request).collect();
            &many
        };
        run(arguments)
    }

    /// The arguments of the `request` that was just parsed.
    pub(crate) fn arguments<'a>(&self, request: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        self.spans.iter().map(move |span| &request[span.start as usize..span.end as usize])
    }

    /// Releases the memory that a request with many arguments needed, unless one is incomplete.
    pub(crate) fn shrink(&mut self) {
        if self.position == 0 && self.spans.capacity() > KEPT_SPANS {
            self.spans = Vec::new();
        }
    }

    /// The heap memory of the parser.
    pub(crate) fn bytes(&self) -> usize {
        self.spans.capacity() * size_of::<Range<u32>>()
    }

    fn parse_array(
        &mut self,
        input: &[u8],
        limits: RequestLimits,
    ) -> Result<Option<usize>, ProtocolError> {
        if self.position == 0 {
            let error = ProtocolError::ArgumentCount;
            let Some((count, used)) = header(input, error)? else { return Ok(None) };
            // Redis skips an array of negative length, like an empty one.
            self.missing = usize::try_from(count).unwrap_or(0);
            if self.missing > limits.arguments {
                return Err(error);
            }
            self.position = used;
        }
        while self.missing > 0 {
            let rest = &input[self.position..];
            match rest.first() {
                None => return Ok(None),
                Some(b'$') => {}
                Some(byte) => return Err(ProtocolError::ExpectedBulk(*byte)),
            }
            let error = ProtocolError::BulkLength;
            let Some((length, used)) = header(rest, error)? else { return Ok(None) };
            let start = self.position + used;
            let end = start.saturating_add(usize::try_from(length).map_err(|_| error)?);
            if end > limits.bytes - 2 {
                return Err(ProtocolError::TooLarge(limits.bytes));
            }
            match input.get(end..end + 2) {
                None => return Ok(None),
                Some(b"\r\n") => {}
                Some(_) => return Err(ProtocolError::ExpectedLineEnd),
            }
            self.spans.push(start as u32..end as u32);
            self.position = end + 2;
            self.missing -= 1;
        }
        Ok(Some(self.position))
    }

    #[cold]
    fn parse_inline(
        &mut self,
        input: &mut [u8],
        limits: RequestLimits,
    ) -> Result<Option<usize>, ProtocolError> {
        let limit = MAX_INLINE_BYTES.min(limits.bytes);
        let searched = input.get(self.position..input.len().min(limit)).unwrap_or_default();
        let Some(offset) = searched.iter().position(|byte| *byte == b'\n') else {
            self.position += searched.len();
            return if input.len() < limit { Ok(None) } else { Err(ProtocolError::InlineTooLarge) };
        };
        let end = self.position + offset;
        let line = &mut input[..end];
        if is_http(line) {
            return Err(ProtocolError::Http);
        }
        inline::split(line, &mut self.spans)?;
        Ok(Some(end + 1))
    }
}

/// Parses a line such as `$5`. Returns the number and the length of the line.
#[inline]
fn header(input: &[u8], error: ProtocolError) -> Result<Option<(i64, usize)>, ProtocolError> {
    let digit = |byte: &u8| i64::from(byte - b'0');
    match input {
        [_, ones @ b'0'..=b'9', b'\r', b'\n', ..] => return Ok(Some((digit(ones), 4))),
        [_, tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ..] => {
            return Ok(Some((10 * digit(tens) + digit(ones), 5)));
        }
        _ => {}
    }
    let Some(end) = input.iter().take(MAX_HEADER_BYTES).position(|byte| *byte == b'\n') else {
        return if input.len() < MAX_HEADER_BYTES { Ok(None) } else { Err(error) };
    };
    let number = input[1..end].strip_suffix(b"\r").and_then(parse_i64).ok_or(error)?;
    Ok(Some((number, end + 1)))
}

/// Whether `line` is the first line of an HTTP request or its `Host` header. A browser sends both
/// before anything that a web page can put on a line of its own.
fn is_http(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    let is_host = line.get(..5).is_some_and(|start| start.eq_ignore_ascii_case(b"host:"));
    let mut words = line.split(|byte| *byte == b' ');
    let is_target = words.nth(1).is_some_and(|word| word.starts_with(b"/") || word == b"*");
    is_host || (is_target && words.next().is_some_and(|word| word.starts_with(b"HTTP/")))
}
