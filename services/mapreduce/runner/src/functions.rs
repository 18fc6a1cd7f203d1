//! Map and reduce as Rust code.

use std::path::Path;

use synod_jobs::{Counters, Failure};

use crate::sort::source::Values;

/// Why user code gives up a record; the task is tried again, and fails if this does not help.
pub type Failed = Box<dyn std::error::Error + Send + Sync>;

/// A job in Rust. One value is made for each task, so that it may keep what it needs between records.
///
/// ```
/// use synod_mapreduce::{Emit, Failed, MapReduce, Values};
///
/// /// How many bytes were answered to each address, from the log of a web server.
/// struct Traffic;
///
/// impl MapReduce for Traffic {
///     fn map(&mut self, line: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
///         let line = std::str::from_utf8(line)?;
///         let mut words = line.split(' ');
///         if let (Some(address), Some(bytes)) = (words.next(), words.nth(8)) {
///             out.emit(address, bytes);
///         }
///         Ok(())
///     }
///
///     fn reduce(&mut self, address: &[u8], bytes: &mut Values<'_>, out: &mut Emit<'_>) -> Result<(), Failed> {
///         out.emit(address, bytes.sum().to_string());
///         Ok(())
///     }
/// }
/// ```
pub trait MapReduce {
    /// Takes one record: a line without its end, or a whole file if the job reads
    /// [whole files](crate::Spec::whole_files).
    ///
    /// # Errors
    /// What is wrong with the record.
    fn map(&mut self, record: &[u8], out: &mut Emit<'_>) -> Result<(), Failed>;

    /// Takes many lines at once. Does as [`map`](Self::map) with each, unless there is a faster way.
    ///
    /// # Errors
    /// What is wrong with a record.
    fn map_lines(&mut self, lines: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        crate::functions::lines(lines).try_for_each(|line| {
            out.begin(line);
            self.map(line, out)
        })
    }

    /// Takes a key and all of its values. By default each value is put out with its key.
    ///
    /// # Errors
    /// What is wrong with them.
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut Values<'_>,
        out: &mut Emit<'_>,
    ) -> Result<(), Failed> {
        while let Some(value) = values.next() {
            out.emit(key, value);
        }
        Ok(())
    }

    /// The last record of a map, or the last key of a reduce, was taken.
    ///
    /// # Errors
    /// What is wrong.
    fn end(&mut self, out: &mut Emit<'_>) -> Result<(), Failed> {
        let _ = out;
        Ok(())
    }

    /// Whether [`combine`](Self::combine) may be called with some of the values of a key, again and again, before the
    /// rest goes to the reduce: less has to be sorted and written.
    fn combines(&self) -> bool {
        false
    }

    /// Makes fewer values of some. By default as [`reduce`](Self::reduce), which fits sums and the like.
    ///
    /// # Errors
    /// What is wrong with them.
    fn combine(
        &mut self,
        key: &[u8],
        values: &mut Values<'_>,
        out: &mut Emit<'_>,
    ) -> Result<(), Failed> {
        self.reduce(key, values, out)
    }

    /// Which of so many reduces gets a key. By default its hash decides.
    fn partition(&self, key: &[u8], partitions: u32) -> u32 {
        by_hash(key, partitions)
    }
}

pub(crate) fn by_hash(key: &[u8], partitions: u32) -> u32 {
    (synod_codec::hash(key) % u64::from(partitions.max(1))) as u32
}

/// The lines of a text, without their ends.
pub(crate) fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let end = memchr::memchr(b'\n', rest).unwrap_or(rest.len());
        let line = rest.get(..end).filter(|_| !rest.is_empty())?;
        rest = rest.get(end + 1..).unwrap_or(&[]);
        Some(line)
    })
}

/// A line without the CR of a CR LF line end.
pub(crate) fn without_cr(line: &[u8]) -> &[u8] {
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Where records go.
pub(crate) trait Sink {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure>;
}

/// What user code puts out, and what it may ask.
pub struct Emit<'a> {
    sink: &'a mut dyn Sink,
    counters: &'a mut Counters,
    file: Option<&'a Path>,
    /// The first failure to write; what comes after it is lost anyway.
    pub(crate) failure: Option<Failure>,
    /// The beginning of the current record, for whoever has to name it.
    record: [u8; 80],
    record_bytes: usize,
    pub(crate) records: u64,
    pub(crate) left_out: u64,
}

impl<'a> Emit<'a> {
    pub(crate) fn new(sink: &'a mut dyn Sink, counters: &'a mut Counters) -> Self {
        let record = [0; 80];
        Self {
            sink,
            counters,
            file: None,
            failure: None,
            record,
            record_bytes: 0,
            records: 0,
            left_out: 0,
        }
    }

    /// Puts out a key and a value. To the output they are written as a line, with a tab between them if the value is
    /// not empty.
    #[inline]
    pub fn emit(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        if self.failure.is_none()
            && let Err(failure) = self.sink.put(key.as_ref(), value.as_ref())
        {
            self.failure = Some(failure);
        }
    }

    /// Counts something. The job tells the sum, in which each record counts once though tasks may run twice.
    pub fn count(&mut self, name: &str, by: u64) {
        match self.counters.get_mut(name) {
            Some(count) => *count = count.saturating_add(by),
            None => drop(self.counters.insert(name.to_owned(), by)),
        }
    }

    /// The file that the current record of a map is from.
    #[must_use]
    pub fn file(&self) -> Option<&Path> {
        self.file
    }

    pub(crate) fn set_file(&mut self, file: Option<&'a Path>) {
        self.file = file;
    }

    /// Remembers which record is current.
    #[inline]
    pub(crate) fn begin(&mut self, record: &[u8]) {
        self.records += 1;
        self.record_bytes = record.len();
        let shown = record.len().min(self.record.len());
        self.record[..shown].copy_from_slice(&record[..shown]);
    }

    /// The current record, as far as it can be shown.
    pub(crate) fn record(&self) -> String {
        let shown = &self.record[..self.record_bytes.min(self.record.len())];
        let more = if self.record_bytes > shown.len() { "…" } else { "" };
        format!("{:?}{more}", String::from_utf8_lossy(shown))
    }
}
