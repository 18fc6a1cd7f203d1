//! Reads and writes histories as JSON lines.
//!
//! ```text
//! {"history":"synod","version":1}
//! {"client":1,"invoked":10,"input":{"put":{"key":"a","value":"1"}},"returned":{"at":20,"output":{"written":{"revision":7}}}}
//! {"client":2,"invoked":12,"input":{"cas":{"key":"a","expect":null,"value":{"hex":"ff00"}}}}
//! ```
//!
//! The first line is an optional header. Each further line is one [`Operation`]. Without
//! `returned`, its outcome is unknown. Bytes that are not text are written in hexadecimal.
//! Operations may appear in any order. Line breaks do not matter: a single array of all operations
//! and multi-line objects are also accepted.

use std::fmt;
use std::io::{self, BufRead, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_error::{ErrorMessage, bail};

use crate::Operation;
use crate::form::{Form, Forms, Notation};
use crate::recording::Place;
use crate::source::Source;

/// The format version. No other version is written or read.
pub const VERSION: u32 = 1;

pub use crate::source::MAX_TEXT_BYTES;

const NAME: &str = "synod";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    history: String,
    version: u32,
    /// Name of the model. Defaults to the key-value store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    model: Option<String>,
}

/// Writes a history, one operation at a time.
pub struct Writer<W: Write>(W);

impl<W: Write> Writer<W> {
    /// Starts a history. `out` should be buffered, because each operation is a small write.
    ///
    /// # Errors
    /// Any I/O error of `out`.
    pub fn new(out: W) -> io::Result<Self> {
        Self::with_header(out, None)
    }

    /// Starts a history whose header names `model`.
    ///
    /// # Errors
    /// Any I/O error of `out`.
    pub fn of_model(out: W, model: &str) -> io::Result<Self> {
        Self::with_header(out, Some(model.into()))
    }

    fn with_header(out: W, model: Option<String>) -> io::Result<Self> {
        let mut writer = Self(out);
        writer.line(&Header { history: NAME.into(), version: VERSION, model })?;
        Ok(writer)
    }

    /// Appends one line: an operation, or another record type that the model uses.
    ///
    /// # Errors
    /// Any error of the underlying writer. The file may then end in the middle of a line.
    pub fn write(&mut self, line: &impl Serialize) -> io::Result<()> {
        self.line(line)
    }

    /// Flushes and returns the underlying writer.
    ///
    /// # Errors
    /// Any error of the underlying writer.
    pub fn finish(mut self) -> io::Result<W> {
        self.0.flush()?;
        Ok(self.0)
    }

    fn line(&mut self, value: &impl Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut self.0, value)?;
        self.0.write_all(b"\n")
    }
}

/// Reads a whole history of operations.
///
/// # Errors
/// [`ReadError`], with the number of the line.
pub fn read<I: DeserializeOwned, O: DeserializeOwned>(
    from: impl BufRead,
) -> Result<Vec<Operation<I, O>>, ReadError> {
    Ok(operations(&Source::read(from)?, |_| Ok(()))?.0)
}

/// Returns the model named in the header, if any.
pub(crate) fn model(source: &Source) -> Result<Option<String>, ReadError> {
    Ok(begin(source)?.1)
}

/// Parses the optional header. Returns the remaining values and the model name.
fn begin(source: &Source) -> Result<(Forms<'_>, Option<String>), ReadError> {
    let mut forms = Forms::new(source, Notation::Json)?;
    let Some(place) = forms.next_place()? else { return Err(ReadError::empty()) };
    if is_operation(&forms.clone().form()?) {
        return Ok((forms, None));
    }
    let Header { history, version, model } = forms.typed()?;
    if (history.as_str(), version) != (NAME, VERSION) {
        let why = format!(
            "a {history} history of version {version}; this program reads {NAME} histories of version {VERSION}"
        );
        return Err(ReadError::at(source.line(place), why));
    }
    Ok((forms, model))
}

fn is_operation(form: &Form<'_>) -> bool {
    ["input", "does"].iter().any(|name| form.field(name).is_some())
}

/// Parsed items and their positions in the text.
pub(crate) type Placed<T> = (Vec<T>, Vec<Place>);

/// Parses all operations with their positions, and validates each with `pass`.
pub(crate) fn operations<I: DeserializeOwned, O: DeserializeOwned>(
    source: &Source,
    pass: impl Fn(&Operation<I, O>) -> Result<(), ErrorMessage>,
) -> Result<Placed<Operation<I, O>>, ReadError> {
    lines(source, |operation: &Operation<I, O>| {
        let end = operation.returned.as_ref();
        if end.is_some_and(|returned| returned.at < operation.invoked) {
            bail!("the operation returns before it is invoked");
        }
        pass(operation)
    })
}

/// Parses all lines after the header with their positions, and validates each with `pass`.
pub(crate) fn lines<T: DeserializeOwned>(
    source: &Source,
    pass: impl Fn(&T) -> Result<(), ErrorMessage>,
) -> Result<Placed<T>, ReadError> {
    let (mut forms, _) = begin(source)?;
    let (mut lines, mut places) = (Vec::new(), Vec::new());
    while let Some(place) = forms.next_place()? {
        let line = forms.typed()?;
        pass(&line).map_err(|why| ReadError::at(source.line(place), why))?;
        lines.push(line);
        places.push(Place::at(place, None));
    }
    Ok((lines, places))
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line} of the history: {why}")]
pub struct ReadError {
    /// The line number, starting at 1.
    pub line: u64,
    pub why: String,
}

impl ReadError {
    pub(crate) fn at(line: u64, why: impl fmt::Display) -> Self {
        Self { line, why: why.to_string() }
    }

    pub(crate) fn empty() -> Self {
        Self::at(1, "the file has no operations; was anything recorded?")
    }
}
