//! Map and reduce as Rust code.

use std::path::Path;

use synod_mapreduce_core::{Counters, Failure};

use crate::sort::source::Values;

/// An error from user code. The task is retried, and the job fails if that does not help.
pub type Failed = Box<dyn std::error::Error + Send + Sync>;

/// A job in Rust. One value is made for each task, so that it may keep what it needs between records.
///
/// ```
/// use synod_mapreduce_runner::{Emit, Failed, MapReduce, Values};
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
    /// Maps one record: a line without its line ending, or a whole file if the job reads [whole
    /// files](crate::Spec::whole_files).
    ///
    /// # Errors
    /// If the record cannot be processed.
    fn map(&mut self, record: &[u8], out: &mut Emit<'_>) -> Result<(), Failed>;

    /// Maps many lines at once. By default calls [`map`](Self::map) on each; override it if there
    /// is a faster way.
    ///
    /// # Errors
    /// If a record cannot be processed.
    fn map_lines(&mut self, lines: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        crate::functions::lines(lines).try_for_each(|line| {
            out.begin(line);
            self.map(line, out)
        })
    }

    /// Reduces all values of a key. By default emits each value with its key.
    ///
    /// # Errors
    /// If the values cannot be processed.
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

    /// Called after the last record of a map or the last key of a reduce.
    ///
    /// # Errors
    /// If the task cannot be completed.
    fn end(&mut self, out: &mut Emit<'_>) -> Result<(), Failed> {
        let _ = out;
        Ok(())
    }

    /// Whether [`combine`](Self::combine) may be called, any number of times, on some of a key's
    /// values before the reduce. This reduces the data to sort and write.
    fn combines(&self) -> bool {
        false
    }

    /// Combines some values of a key into fewer. By default calls [`reduce`](Self::reduce), which
    /// suits sums and the like.
    ///
    /// # Errors
    /// If the values cannot be processed.
    fn combine(
        &mut self,
        key: &[u8],
        values: &mut Values<'_>,
        out: &mut Emit<'_>,
    ) -> Result<(), Failed> {
        self.reduce(key, values, out)
    }

    /// Chooses the reduce task for a key, below `partitions`. By default uses the key's hash.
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

pub(crate) trait Sink {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure>;
}

/// The handle through which user code emits records, counts events and gets the current file.
pub struct Emit<'a> {
    sink: &'a mut dyn Sink,
    counters: &'a mut Counters,
    file: Option<&'a Path>,
    /// The first write failure. Later records are dropped.
    pub(crate) failure: Option<Failure>,
    /// The first bytes of the current record, for error messages.
    record: [u8; 80],
    record_bytes: usize,
    pub(crate) records: u64,
    pub(crate) skipped: u64,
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
            skipped: 0,
        }
    }

    /// Emits a key and a value. The output has them as one line, with a tab between them if the
    /// value is not empty.
    #[inline]
    pub fn emit(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        if self.failure.is_none()
            && let Err(failure) = self.sink.put(key.as_ref(), value.as_ref())
        {
            self.failure = Some(failure);
        }
    }

    /// Adds to a named counter. The job reports the sum, in which each record counts once even if
    /// tasks run twice.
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

    /// The start of the current record, quoted for an error message.
    pub(crate) fn record(&self) -> String {
        let shown = &self.record[..self.record_bytes.min(self.record.len())];
        let more = if self.record_bytes > shown.len() { "…" } else { "" };
        format!("{:?}{more}", String::from_utf8_lossy(shown))
    }
}
