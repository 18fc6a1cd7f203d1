//! A map task over a table: reads the rows of its split, and names the place of a bad one.

use std::io::{self, Read, Write};
use std::sync::atomic::AtomicU64;

use synod_mapreduce_core::{Failure, Task};

use super::TableOptions;
use super::boundary::record_start;
use super::csv::QuoteError;
use super::layout::{Layout, Syntax};
use super::mappers::Mapper;
use super::rows::{BadRow, Rows};
use crate::builtin::doubts::{Doubts, shown};
use crate::builtin::print::Printer;
use crate::failure::{Try, bad_input};
use crate::functions::Emit;
use crate::input::{BYTE_ORDER_MARK, InputFile, Mode, Piece, Reader};
use crate::plan::Plan;

const CHUNK_BYTES: u64 = 256 << 10;
const MAX_ROW_BYTES: usize = 64 << 20;
/// An error has the line number in the file if at most this many bytes must be read to count it.
const MAX_COUNTED_BYTES: u64 = 1 << 30;

/// Runs a map task. It holds at most about `max_bytes` of results in memory, and adds the number of
/// stored bytes to `read`.
pub(crate) fn map(
    plan: &Plan,
    options: &TableOptions,
    task: Task,
    max_bytes: usize,
    read: &AtomicU64,
    out: &mut Emit<'_>,
) -> Try<()> {
    let mapper = Mapper::new(&plan.spec.code, options, Printer::new(&plan.spec, task));
    let split = &plan.splits[task.number as usize];
    let mut task = MapTask { plan, mapper, doubts: Doubts::new(&plan.spec), max_bytes, read, out };
    for piece in split {
        let file = &plan.files[piece.file as usize];
        let layout = super::layout_of(file, &plan.spec.code, options, &task.doubts);
        let Some(layout) = layout.map_err(|error| bad_input(&error))? else { continue };
        let piece = aligned(file, *piece, &layout).map_err(|error| {
            bad_input(&io::Error::new(error.kind(), format!("{}: {error}", file.path.display())))
        })?;
        task.map_piece(piece, &layout)?;
    }
    task.mapper.flush(task.out);
    task.out.failure.take().map_or(Ok(()), Err)
}

/// Moves the borders of a piece out of the header and out of quotes.
fn aligned(file: &InputFile, piece: Piece, layout: &Layout) -> io::Result<Piece> {
    if !file.is_splittable() || piece.bytes == file.bytes {
        return Ok(piece);
    }
    let mut source = file.open()?;
    let mut start = Vec::new();
    source.by_ref().take(BYTE_ORDER_MARK.len() as u64).read_to_end(&mut start)?;
    let mark_bytes =
        if start == BYTE_ORDER_MARK && layout.body_start > 0 { start.len() } else { 0 };
    let body_start = (mark_bytes + layout.body_start) as u64;
    let mut border = |at: u64| match &layout.syntax {
        _ if at == 0 => Ok(0),
        _ if at <= body_start => Ok(body_start),
        Syntax::Csv(csv) if csv.dialect.has_quotes => record_start(&mut source, at, csv.dialect),
        Syntax::Csv(_) | Syntax::Json { .. } | Syntax::Text(_) => Ok(at),
    };
    let (offset, end) = (border(piece.offset)?, border(piece.offset + piece.bytes)?);
    Ok(Piece { offset, bytes: end.saturating_sub(offset), ..piece })
}

struct MapTask<'a, 'b> {
    plan: &'a Plan,
    mapper: Mapper<'a>,
    doubts: Doubts,
    max_bytes: usize,
    read: &'a AtomicU64,
    out: &'a mut Emit<'b>,
}

/// A line of the input.
#[derive(Clone, Copy)]
struct Place {
    piece: Piece,
    /// Number of earlier lines in the piece.
    lines: u64,
}

impl Place {
    fn after(self, text: &[u8]) -> Self {
        Self { lines: self.lines + memchr::memchr_iter(b'\n', text).count() as u64, ..self }
    }
}

impl MapTask<'_, '_> {
    fn map_piece(&mut self, piece: Piece, layout: &Layout) -> Try<()> {
        let pieces = [piece];
        let mut reader = Reader::new(&self.plan.files, &pieces, Mode::OriginalLines, self.read);
        let mut read_more = |bytes: u64, text: &mut Vec<u8>| {
            text.reserve(bytes as usize);
            reader.by_ref().take(bytes).read_to_end(text).map_err(|error| bad_input(&error))
        };
        let (mut text, mut place) = (Vec::new(), Place { piece, lines: 0 });
        if piece.offset == 0 {
            read_more(layout.body_start as u64, &mut text)?;
            place = place.after(&text);
            text.clear();
        }
        loop {
            // A long row doubles the read, so that the row is not searched again too often.
            let wanted = CHUNK_BYTES.max(text.len() as u64);
            let is_last = (read_more(wanted, &mut text)? as u64) < wanted;
            let lines = memchr::memrchr(b'\n', &text).map_or(0, |end| end + 1);
            let used = self.map_rows(&text[..lines], layout, place, is_last)?;
            if self.mapper.size_bytes() > self.max_bytes {
                self.mapper.flush(self.out);
            }
            if is_last || self.out.failure.is_some() {
                return self.out.failure.take().map_or(Ok(()), Err);
            }
            place = place.after(&text[..used]);
            text.drain(..used);
            if text.len() > MAX_ROW_BYTES {
                return Err(self.fatal(place, &text, "the line has more than 64 MiB"));
            }
        }
    }

    /// Maps the complete rows in these lines. Returns their length.
    #[inline(never)]
    fn map_rows(
        &mut self,
        text: &[u8],
        layout: &Layout,
        mut place: Place,
        is_last: bool,
    ) -> Try<usize> {
        let (mut rows, mut counted) = (Rows::new(text, layout), 0);
        loop {
            let problem = match rows.advance(&mut self.doubts) {
                Ok(false) => return Ok(text.len()),
                Ok(true) => match self.mapper.map(&rows, &mut self.doubts, self.out) {
                    Ok(()) if self.doubts.first.is_none() => continue,
                    Ok(()) => None,
                    Err(what) => Some(BadRow::Content(what.into())),
                },
                Err(BadRow::Quotes(QuoteError::Unclosed)) if !is_last => return Ok(rows.start()),
                Err(problem) => Some(problem),
            };
            place = place.after(&text[counted..rows.start()]);
            counted = rows.start();

            // A doubt is about the reading of the whole file, so its row cannot be left out.
            if let Some((doubt, _)) = self.doubts.first {
                return Err(self.fatal(place, rows.text(), &doubt.to_string()));
            }
            match problem.expect("a row without a doubt has a problem") {
                BadRow::Quotes(error) => {
                    return Err(self.fatal(place, &text[counted..], &error.to_string()));
                }
                BadRow::Content(what) => self.skip(place, rows.text(), &what)?,
            }
        }
    }

    /// Leaves out a bad row, if the job allows one more.
    fn skip(&mut self, place: Place, row: &[u8], what: &str) -> Try<()> {
        if self.out.skipped >= self.plan.spec.skip_records {
            let what = format!("{what}. --skip-bad-records N leaves out such records");
            return Err(self.fatal(place, row, &what));
        }
        self.out.skipped += 1;
        self.out.count("records left out", 1);
        // Standard error is the log of the task. A full disk loses only this line.
        writeln!(io::stderr(), "left out: {}", self.describe(place, row, what)).ok();
        Ok(())
    }

    /// The failure for a bad row, with its line number in the whole file if that is cheap to count.
    fn fatal(&self, place: Place, row: &[u8], what: &str) -> Failure {
        let before = [Piece { offset: 0, bytes: place.piece.offset, ..place.piece }];
        let counted = || {
            let read = AtomicU64::new(0);
            let mut reader = Reader::new(&self.plan.files, &before, Mode::OriginalLines, &read);
            let (mut chunk, mut place) =
                (vec![0; CHUNK_BYTES as usize], Place { piece: before[0], ..place });
            loop {
                match reader.read(&mut chunk).ok()? {
                    0 => return Some(place),
                    bytes => place = place.after(&chunk[..bytes]),
                }
            }
        };
        let is_near = (1..=MAX_COUNTED_BYTES).contains(&place.piece.offset);
        let place = is_near.then(counted).flatten().unwrap_or(place);
        Failure::Fatal(self.describe(place, row, what))
    }

    fn describe(&self, place: Place, row: &[u8], what: &str) -> String {
        let file = self.plan.files[place.piece.file as usize].path.display();
        let start = match place.piece.offset {
            0 => String::new(),
            offset => format!(" after byte {offset}"),
        };
        format!("{file}, line {}{start}: {what}\n  {}", place.lines + 1, shown(row))
    }
}
