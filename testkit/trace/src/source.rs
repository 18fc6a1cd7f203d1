//! Streams the entries of a file, which may be of any length and may still be growing.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::Path;

use crate::entry::{Entry, Writer};
use crate::moment::Moment;

/// Bytes examined to detect a file's producer and start time. Longer lines are read in pieces.
const CHUNK_BYTES: usize = 64 << 10;

/// A file that is being read, or standard input.
pub(crate) struct Source {
    from: BufReader<Box<dyn Read>>,
    /// Whether it is a file, which may grow.
    is_file: bool,
    /// The part of the next line read so far.
    line: Vec<u8>,
    pub(crate) writer: Writer,
    /// The first timestamp in the file, if any.
    pub(crate) begin: Option<Moment>,
    last: Option<Moment>,
}

impl Source {
    pub(crate) fn standard_input() -> io::Result<Self> {
        Self::new(Box::new(io::stdin()), "-", false)
    }

    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        let file = File::open(path)?;
        let is_file = file.metadata()?.is_file();
        Self::new(Box::new(file), &stem, is_file)
    }

    fn new(from: Box<dyn Read>, stem: &str, is_file: bool) -> io::Result<Self> {
        let mut from = BufReader::with_capacity(CHUNK_BYTES, from);
        let beginning = clean(from.fill_buf()?);
        let writer = Writer::of(stem, &beginning);
        let begin = first(&writer, &beginning);
        Ok(Self { from, is_file, line: Vec::new(), writer, begin, last: None })
    }

    /// Seeks to the first entry at or after `moment`, or slightly earlier, by binary search.
    pub(crate) fn skip_to(&mut self, path: &Path, moment: Moment) -> io::Result<()> {
        if !self.is_file {
            return Ok(());
        }
        let mut file = File::open(path)?;
        let (mut low, mut high) = (0, file.metadata()?.len());
        while high - low > CHUNK_BYTES as u64 {
            let middle = low + (high - low) / 2;
            match first(&self.writer, &lines_at(&mut file, middle)?) {
                Some(at) if at < moment => low = middle,
                Some(_) | None => high = middle,
            }
        }
        file.seek(SeekFrom::Start(low))?;
        let mut from: BufReader<Box<dyn Read>> =
            BufReader::with_capacity(CHUNK_BYTES, Box::new(file));
        if low > 0 {
            from.read_until(b'\n', &mut Vec::new())?;
        }
        self.from = from;
        Ok(())
    }

    /// Returns the last timestamp in the final chunk of the file, if any.
    pub(crate) fn end(&self, path: &Path) -> io::Result<Option<Moment>> {
        if !self.is_file {
            return Ok(None);
        }
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        let lines = lines_at(&mut file, length.saturating_sub(CHUNK_BYTES as u64))?;
        Ok(lines.lines().filter_map(|line| self.writer.read(line, None).at).next_back())
    }

    /// The next entry, if there is one by now. Where more may come (`is_growing`), a line counts once it is
    /// whole.
    pub(crate) fn next(&mut self, is_growing: bool) -> io::Result<Option<Entry>> {
        loop {
            let room = (CHUNK_BYTES - self.line.len()) as u64;
            (&mut self.from).take(room).read_until(b'\n', &mut self.line)?;
            let is_whole = self.line.ends_with(b"\n") || self.line.len() == CHUNK_BYTES;
            if self.line.is_empty() || (!is_whole && is_growing && self.is_file) {
                return Ok(None);
            }
            let line = clean(&self.line);
            self.line.clear();
            if !line.trim().is_empty() {
                let entry = self.writer.read(line.trim_end(), self.last);
                self.last = entry.at;
                return Ok(Some(entry));
            }
        }
    }

    /// Whether more may come after the end.
    pub(crate) fn may_grow(&self) -> bool {
        self.is_file
    }
}

/// Returns the first timestamp in these lines.
fn first(writer: &Writer, lines: &str) -> Option<Moment> {
    lines.lines().find_map(|line| writer.read(line, None).at)
}

/// The whole lines of the chunk that begins at `offset`.
fn lines_at(file: &mut File, offset: u64) -> io::Result<String> {
    file.seek(SeekFrom::Start(offset))?;
    let mut bytes = Vec::with_capacity(CHUNK_BYTES);
    file.take(CHUNK_BYTES as u64).read_to_end(&mut bytes)?;
    let text = clean(&bytes);
    match text.split_once('\n') {
        Some((_, whole)) if offset > 0 => Ok(whole.to_owned()),
        _ => Ok(text),
    }
}

/// The text of these bytes, without colours.
fn clean(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    if text.contains('\x1b') {
        return anstream::adapter::strip_str(&text).to_string();
    }
    text.into_owned()
}
