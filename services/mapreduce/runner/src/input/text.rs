//! Turns decompressed bytes into lines: converts UTF-16, drops the byte order mark, and makes every
//! line end with LF.

use std::io::{self, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use super::{Mode, Stream, invalid_data, read_up_to};

const CHUNK_BYTES: u64 = 256 << 10;
/// Number of bytes at the start of a file that must look like text.
pub(super) const HEAD_BYTES: u64 = 64 << 10;
pub(crate) const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The encoding of a text that starts with the byte order mark of UTF-16.
pub(super) fn marked_utf16(head: &[u8]) -> Option<&'static Encoding> {
    Encoding::for_bom(head).map(|(encoding, _)| encoding).filter(|encoding| *encoding != UTF_8)
}

/// Refuses a file whose start cannot be cut into lines.
pub(super) fn check(head: &[u8], mode: Mode) -> io::Result<()> {
    // Binary formats have single NUL bytes. A log has them only in long runs, after a crash.
    let is_binary = memchr::memchr(0, head).is_some_and(|first| {
        head[first..].split(|byte| *byte != 0).any(|run| (1..4).contains(&run.len()))
    });
    if is_binary {
        return Err(invalid_data(
            "the file holds binary data, such as an archive, Parquet, UTF-32, or UTF-16 without a \
             byte order mark. Unpack it or convert it to UTF-8, or give it unchanged to your own \
             program with `job run --whole-files`",
        ));
    }
    if mode != Mode::HadoopLines && !head.contains(&b'\n') && head.trim_ascii_end().contains(&b'\r')
    {
        return Err(invalid_data(CR_LINE_ENDS));
    }
    Ok(())
}

/// The error for the line ends of classic Mac OS.
pub(crate) const CR_LINE_ENDS: &str = r"its lines end with CR alone; convert it with tr '\r' '\n'";

/// The lines of a whole file.
pub(super) fn decode(mut stream: Stream<'_>, mode: Mode) -> io::Result<Stream<'_>> {
    let mut head = read_up_to(&mut stream, HEAD_BYTES)?;
    if let Some(encoding) = marked_utf16(&head) {
        let decoder = encoding.new_decoder_without_bom_handling();
        stream = converted(Box::new(Cursor::new(head).chain(stream)), decoder);
        head = read_up_to(&mut stream, HEAD_BYTES)?;
    }
    check(&head, mode)?;
    lines(Box::new(Cursor::new(head).chain(stream)), mode, true)
}

/// The lines of a file or piece that needs no conversion.
pub(super) fn lines(
    mut stream: Stream<'_>,
    mode: Mode,
    is_file_start: bool,
) -> io::Result<Stream<'_>> {
    if mode != Mode::Lines {
        let start = read_up_to(&mut stream, BYTE_ORDER_MARK.len() as u64)?;
        let start = if is_file_start && start == BYTE_ORDER_MARK { Vec::new() } else { start };
        let source = Box::new(Cursor::new(start).chain(stream));
        return Ok(Box::new(Unchanged { source, is_in_line: false }));
    }
    Ok(converted(stream, LineEnds { is_file_start, is_in_line: false }))
}

/// Passes lines on without copying them, and ends the last one.
struct Unchanged<'a> {
    source: Stream<'a>,
    is_in_line: bool,
}

impl Read for Unchanged<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let mut read = self.source.read(out)?;
        if read == 0 && self.is_in_line && !out.is_empty() {
            (out[0], read) = (b'\n', 1);
        }
        if let Some(last) = out[..read].last() {
            self.is_in_line = *last != b'\n';
        }
        Ok(read)
    }
}

/// A conversion that works chunk by chunk.
trait Convert: Send {
    /// Appends the conversion of `input` to `out`, and returns the number of bytes used. The rest
    /// is passed again with the next chunk. Every chunk but the last has at least `CHUNK_BYTES`.
    fn convert(&mut self, input: &[u8], is_last: bool, out: &mut Vec<u8>) -> io::Result<usize>;
}

fn converted<'a>(source: Stream<'a>, converter: impl Convert + 'a) -> Stream<'a> {
    let (input, output) = (Vec::new(), Cursor::default());
    Box::new(Converted { source, converter, input, output, has_ended: false })
}

struct Converted<'a, C> {
    source: Stream<'a>,
    converter: C,
    input: Vec<u8>,
    output: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<C: Convert> Read for Converted<'_, C> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while !self.has_ended && self.output.position() == self.output.get_ref().len() as u64 {
            self.input.reserve(CHUNK_BYTES as usize);
            let read = self.source.by_ref().take(CHUNK_BYTES).read_to_end(&mut self.input)?;
            self.has_ended = (read as u64) < CHUNK_BYTES;
            self.output.set_position(0);
            let output = self.output.get_mut();
            output.clear();
            let used = self.converter.convert(&self.input, self.has_ended, output)?;
            self.input.drain(..used);
        }
        self.output.read(out)
    }
}

impl Convert for Decoder {
    fn convert(&mut self, input: &[u8], is_last: bool, out: &mut Vec<u8>) -> io::Result<usize> {
        let start = out.len();
        let room = self.max_utf8_buffer_length_without_replacement(input.len());
        out.resize(start + room.expect("a chunk is small"), 0);
        let (result, used, written) =
            self.decode_to_utf8_without_replacement(input, &mut out[start..], is_last);
        out.truncate(start + written);
        if result != DecoderResult::InputEmpty {
            return Err(invalid_data("the text is not valid UTF-16"));
        }
        Ok(used)
    }
}

/// Replaces CR LF by LF, and drops the byte order mark at the start of a file.
struct LineEnds {
    is_file_start: bool,
    /// The output so far ends inside a line.
    is_in_line: bool,
}

impl Convert for LineEnds {
    fn convert(&mut self, input: &[u8], is_last: bool, out: &mut Vec<u8>) -> io::Result<usize> {
        let has_mark =
            std::mem::take(&mut self.is_file_start) && input.starts_with(BYTE_ORDER_MARK);
        let mut copied = if has_mark { BYTE_ORDER_MARK.len() } else { 0 };
        // The meaning of a CR depends on the byte after it.
        let used = input.len() - usize::from(!is_last && input.ends_with(b"\r"));
        for at in memchr::memchr_iter(b'\r', &input[..used]) {
            let replacement: &[u8] = match input.get(at + 1) {
                Some(b'\n') => b"",
                None => b"\n",
                Some(_) => continue,
            };
            out.extend_from_slice(&input[copied..at]);
            out.extend_from_slice(replacement);
            copied = at + 1;
        }
        out.extend_from_slice(&input[copied..used]);
        if let Some(last) = out.last() {
            self.is_in_line = *last != b'\n';
        }
        if is_last && self.is_in_line {
            out.push(b'\n');
        }
        Ok(used)
    }
}
