//! The input of a program under Hadoop Streaming: one line for each pair of key and value.

use std::io::Write;

use synod_mapreduce_core::Phase;

use super::pair_of;
use crate::failure::{Try, bad_input};
use crate::hadoop::keys::KeyOptions;
use crate::hadoop::records::Records;
use crate::hadoop::streaming::{InputFormat, Streaming};
use crate::sort::source::Source;
use crate::work::program::bisect::Selection;
use crate::work::program::{CHUNK_BYTES, Fed, ProgramInput};
use crate::work::{TaskContext, merged};

/// Feeds a program the input of its task, or only some records of it.
pub(in crate::work::program) fn feed(
    context: &TaskContext<'_>,
    streaming: &Streaming,
    out: &mut dyn Write,
    selection: Option<&Selection<'_>>,
) -> Try<Fed> {
    if context.work.attempt.task.phase == Phase::Reduce {
        let mut lines = LineWriter::new(out, &streaming.reducer.input_separator);
        lines.put_sorted(&context.plan.spec.keys, &mut merged::open(context)?, selection)?;
        return lines.finish();
    }
    let mut lines = LineWriter::new(out, &streaming.mapper.input_separator);
    let mut count = 0;
    each_record(context, streaming, |key, value| {
        if selection.is_none_or(|selection| selection.has(count)) {
            lines.put(Some(key).filter(|_| streaming.passes_keys), value)?;
        }
        count += 1;
        Ok(lines.is_open)
    })?;
    lines.finish()
}

/// Passes the key and value of each record of a map task to `take`, until that returns false.
pub(super) fn each_record(
    context: &TaskContext<'_>,
    streaming: &Streaming,
    mut take: impl FnMut(&[u8], &[u8]) -> Try<bool>,
) -> Try<()> {
    let (plan, number) = (context.plan, context.work.attempt.task.number);
    let start = plan.splits[number as usize].first().map_or(0, |piece| piece.offset);
    let mut records = Records::new(plan.reader(number, &context.progress.read), &streaming.framing);
    while let Some((offset, mut record)) = records.next().map_err(|error| bad_input(&error))? {
        let offset = start + offset;
        if offset == 0 {
            record = record.strip_prefix("\u{feff}".as_bytes()).unwrap_or(record);
        }
        let is_wanted = match streaming.input {
            InputFormat::Text | InputFormat::NLine if streaming.passes_keys => {
                take(offset.to_string().as_bytes(), record)?
            }
            InputFormat::Text | InputFormat::NLine => take(&[], record)?,
            InputFormat::KeyValue => match memchr::memchr(streaming.input_key_end, record) {
                Some(end) => take(&record[..end], &record[end + 1..])?,
                None => take(record, &[])?,
            },
            InputFormat::Xml => take(record, &[])?,
        };
        if !is_wanted {
            break;
        }
    }
    Ok(())
}

/// Writes pairs as lines to a program.
pub(super) struct LineWriter<'a> {
    input: ProgramInput<'a>,
    separator: &'a [u8],
    buffer: Vec<u8>,
    /// False once the program has stopped reading.
    is_open: bool,
}

impl<'a> LineWriter<'a> {
    pub(super) fn new(out: &'a mut dyn Write, separator: &'a str) -> Self {
        let input = ProgramInput { out, written_bytes: 0 };
        Self { input, separator: separator.as_bytes(), buffer: Vec::new(), is_open: true }
    }

    fn put(&mut self, key: Option<&[u8]>, value: &[u8]) -> Try<()> {
        if let Some(key) = key {
            self.buffer.extend_from_slice(key);
            self.buffer.extend_from_slice(self.separator);
        }
        self.buffer.extend_from_slice(value);
        self.buffer.push(b'\n');
        if self.buffer.len() >= CHUNK_BYTES {
            self.is_open = self.input.write(&self.buffer)?;
            self.buffer.clear();
        }
        Ok(())
    }

    /// Writes sorted pairs. A selection numbers the keys. Returns whether there was any pair.
    pub(super) fn put_sorted(
        &mut self,
        keys: &KeyOptions,
        source: &mut dyn Source,
        selection: Option<&Selection<'_>>,
    ) -> Try<bool> {
        let (mut last_key, mut number, mut has_pairs) = (Vec::new(), 0, false);
        while self.is_open && source.advance()? {
            let (key, value) = pair_of(keys, source);
            if selection.is_some() && key != last_key {
                number += u64::from(has_pairs);
                key.clone_into(&mut last_key);
            }
            has_pairs = true;
            if selection.is_none_or(|selection| selection.has(number)) {
                self.put(Some(key), value)?;
            }
        }
        Ok(has_pairs)
    }

    /// As in Hadoop, a program may leave the last buffer unread. Programs such as `head` and
    /// `printenv` therefore work on a small input.
    pub(super) fn finish(mut self) -> Try<Fed> {
        if !self.is_open {
            return Ok(Fed::Part(self.input.written_bytes));
        }
        self.input.write(&self.buffer).map(|_| Fed::All)
    }
}
