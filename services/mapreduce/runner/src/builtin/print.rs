//! Formats the results of the built-in jobs, as tab-separated text or as JSON Lines.

use synod_mapreduce_core::{Phase, Task};

use super::sum::RESULTS;
use crate::functions::{Emit, without_cr};
use crate::{Code, Items, Spec};

#[derive(Default)]
pub(super) struct Printer {
    is_json: bool,
    /// Number of key columns. `None` if the input is not a table.
    key_columns: Option<usize>,
    /// The keys are cut at tabs or at all white space, so that none needs quotes.
    has_bare_keys: bool,
    /// The line that precedes the results. It is emptied when it is printed.
    header: Vec<u8>,
    line: Vec<u8>,
}

impl Printer {
    /// The printer of one task. Each output file starts with the header; a printed result has it once.
    pub(super) fn new(spec: &Spec, task: Task) -> Self {
        let is_last_phase = task.phase == Phase::Reduce || matches!(spec.code, Code::Grep { .. });
        let has_header =
            is_last_phase && !spec.json_results && (spec.output.is_some() || task.number == 0);
        let mut header = Vec::new();
        match (spec.table.as_ref().filter(|_| has_header), &spec.code) {
            (Some(table), Code::Sort(_) | Code::Grep { .. }) => header.clone_from(&table.header),
            (Some(table), _) if table.summed.is_some() => {
                for column in &table.columns {
                    push_field(column.as_bytes(), &mut header);
                }
                header.extend_from_slice(RESULTS.join("\t").as_bytes());
            }
            _ => {}
        }
        let key_columns = spec.table.as_ref().map(|table| table.columns.len());
        let has_bare_keys = match &spec.code {
            Code::Count(items) | Code::Top(items, _) => {
                matches!(items, Items::Words | Items::Field(_, None | Some(b'\t')))
            }
            _ => false,
        };
        Self { is_json: spec.json_results, key_columns, has_bare_keys, header, line: Vec::new() }
    }

    /// Prints the header, unless it was printed before.
    #[inline]
    pub(super) fn begin(&mut self, out: &mut Emit<'_>) {
        if !self.header.is_empty() {
            out.emit(std::mem::take(&mut self.header), "");
        }
    }

    /// Prints a line or record of the input.
    #[inline]
    pub(super) fn line(&mut self, line: &[u8], out: &mut Emit<'_>) {
        self.begin(out);
        if !self.is_json {
            return out.emit(line, "");
        }
        self.line.clear();
        self.line.extend_from_slice(b"{\"line\":");
        push_json(without_cr(line), &mut self.line);
        self.line.push(b'}');
        out.emit(&self.line, "");
    }

    /// Prints a key with named numbers. An empty number is missing.
    pub(super) fn row<'a>(
        &mut self,
        key: &[u8],
        numbers: impl IntoIterator<Item = (&'a str, &'a [u8])>,
        out: &mut Emit<'_>,
    ) {
        self.begin(out);
        self.line.clear();
        if self.is_json {
            self.push_json_key(key);
        } else {
            self.push_key(key);
        }
        let line = &mut self.line;
        for (name, number) in numbers {
            if self.is_json {
                let number = if number.is_empty() { b"null" } else { number };
                line.extend([b"\"", name.as_bytes(), b"\":", number, b","].into_iter().flatten());
            } else {
                line.extend_from_slice(number);
                line.push(b'\t');
            }
        }
        line.pop();
        line.extend(self.is_json.then_some(b'}'));
        out.emit(line, "");
    }

    fn push_key(&mut self, key: &[u8]) {
        // The next job would split a key at its tab. In an output that may have such a key in
        // quotes, no other key may start with a bare quote.
        let needs_quotes = key.contains(&b'\t') || key.starts_with(b"\"") && !self.has_bare_keys;
        match self.key_columns {
            None if !needs_quotes => {
                self.line.extend_from_slice(key);
                self.line.push(b'\t');
            }
            None | Some(1) => push_field(key, &mut self.line),
            Some(_) => columns(key).for_each(|column| push_field(&column, &mut self.line)),
        }
    }

    fn push_json_key(&mut self, key: &[u8]) {
        let line = &mut self.line;
        match self.key_columns {
            Some(0) => return line.push(b'{'),
            None | Some(1) => {
                line.extend_from_slice(b"{\"key\":");
                push_json(key, line);
            }
            Some(_) => {
                line.extend_from_slice(b"{\"key\":[");
                for column in columns(key) {
                    push_json(&column, line);
                    line.push(b',');
                }
                line.pop();
                line.push(b']');
            }
        }
        line.push(b',');
    }
}

/// The columns of a key that [`push_text`](crate::sort::key::push_text) has built.
fn columns(key: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    key.split_inclusive(|byte| *byte == 0).map(|column| {
        let mut bytes = column[..column.len() - 1].iter().copied();
        let next = || match bytes.next()? {
            1 => Some(bytes.next()? - 1),
            byte => Some(byte),
        };
        std::iter::from_fn(next).collect()
    })
}

/// Appends a field and a tab. The field is quoted as in CSV if it could be misread otherwise.
fn push_field(field: &[u8], line: &mut Vec<u8>) {
    let needs_quotes = field.iter().enumerate().any(|(at, byte)| match byte {
        b'\t' | b'\n' | b'\r' => true,
        // After a backslash, a bare quote would look like an escaped one.
        b'"' => at == 0 || field[at - 1] == b'\\',
        _ => false,
    });
    if needs_quotes {
        line.push(b'"');
        for byte in field {
            line.extend(std::iter::repeat_n(*byte, if *byte == b'"' { 2 } else { 1 }));
        }
        line.push(b'"');
    } else {
        line.extend_from_slice(field);
    }
    line.push(b'\t');
}

/// Appends a JSON string. Bytes that are not UTF-8 become `{"hex":"…"}`, as in other commands.
fn push_json(bytes: &[u8], line: &mut Vec<u8>) {
    let written = match std::str::from_utf8(bytes) {
        Ok(text) => serde_json::to_writer(line, text),
        Err(_) => serde_json::to_writer(line, &serde_json::json!({ "hex": hex::encode(bytes) })),
    };
    written.expect("a vector accepts all writes");
}
