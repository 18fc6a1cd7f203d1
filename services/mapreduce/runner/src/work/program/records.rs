//! Converts the lines that programs print to sorted records, and records back to lines.

use crate::Spec;
use crate::failure::Try;
use crate::functions::{by_hash, lines, without_cr};
use crate::sort::sorter::Sorter;
use crate::sort::source::Source;

/// Cuts lines into key and value, and chooses their reduce task.
pub(super) struct LineParser<'a> {
    spec: &'a Spec,
    reduces: u32,
    separator: u8,
    key_fields: u32,
    sort_key: Vec<u8>,
    line: Vec<u8>,
}

impl<'a> LineParser<'a> {
    pub(super) fn for_mapper(spec: &'a Spec, reduces: u32) -> Self {
        let (sort_key, line) = (Vec::new(), Vec::new());
        Self {
            spec,
            reduces,
            separator: spec.separator,
            key_fields: spec.key_fields,
            sort_key,
            line,
        }
    }

    /// A combiner prints lines in the form in which it gets them.
    pub(super) fn for_combiner(spec: &'a Spec, reduces: u32) -> Self {
        let parser = Self::for_mapper(spec, reduces);
        match spec.keys.reducer_separator {
            Some(separator) if separator != spec.separator => {
                Self { separator, key_fields: 1, ..parser }
            }
            _ => parser,
        }
    }

    /// Adds all lines of `text` to `sorter`. A value starts with its separator.
    pub(super) fn put_lines(&mut self, text: &[u8], sorter: &mut Sorter<'_>) -> Try<()> {
        let keys = &self.spec.keys;
        for mut line in lines(text).map(without_cr) {
            let key_bytes = fields_length(line, self.separator, self.key_fields);
            let partition = self.partition(line, &line[..key_bytes]);
            if let Some(separator) = keys.reducer_separator
                && key_bytes < line.len()
            {
                line.clone_into(&mut self.line);
                self.line[key_bytes] = separator;
                line = &self.line;
            }
            let (key, value) = line.split_at(key_bytes);
            if keys.has_order() {
                keys.sort_key(key, &mut self.sort_key);
                sorter.put(partition, &self.sort_key, line)?;
            } else {
                sorter.put(partition, key, value)?;
            }
        }
        Ok(())
    }

    fn partition(&self, line: &[u8], key: &[u8]) -> u32 {
        let Spec { keys, partition_fields, separator, key_fields, .. } = self.spec;
        let Some(fields) = *partition_fields else {
            return keys
                .partition_of(key, self.reduces)
                .unwrap_or_else(|| by_hash(key, self.reduces));
        };
        let text = if fields > *key_fields && keys.separator.is_none() { line } else { key };
        let length = fields_length(text, keys.separator.unwrap_or(*separator), fields);
        by_hash(&text[..length], self.reduces)
    }
}

/// The length of the first `fields` fields of a line. A line with fewer fields is all key.
fn fields_length(line: &[u8], separator: u8, fields: u32) -> usize {
    let mut separators = memchr::memchr_iter(separator, line);
    separators.nth(fields.max(1) as usize - 1).unwrap_or(line.len())
}

/// The line of the current record, in two parts and without its line end.
pub(crate) fn line_of<'a>(spec: &Spec, source: &'a dyn Source) -> (&'a [u8], &'a [u8]) {
    (if spec.keys.has_order() { &[] } else { source.key() }, source.value())
}
