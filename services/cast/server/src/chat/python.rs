//! Parses a `config.py` without running it. Supports assignments of literals, such as `config =
//! {'hosts': [('127.0.0.1', 16400)], 'ordering': 'total'}`.

use std::iter::Peekable;
use std::str::CharIndices;

use synod_error::{ErrorMessage, message};
use toml::{Table, Value};

/// Maximum nesting depth of brackets.
const MAX_DEPTH: usize = 32;

/// Returns the top-level names, each with the last value assigned to it.
///
/// # Errors
/// A message with the line number, if the file contains code that would have to be run.
pub(crate) fn assigned(text: &str) -> Result<Table, ErrorMessage> {
    let mut reader = Reader { text, rest: text.char_indices().peekable(), depth: 0 };
    let mut names = Table::new();
    loop {
        reader.skip(true);
        let Some(next) = reader.peek() else { return Ok(names) };
        if is_quote(next) {
            // Skip a docstring.
            reader.value()?;
            continue;
        }
        let name = reader.word();
        reader.skip(false);
        if !name.is_empty() && reader.peek() == Some('=') {
            reader.rest.next();
            let value = reader.value()?;
            names.insert(name, value);
            reader.skip(false);
            if !matches!(reader.peek(), None | Some('\n' | ';')) {
                return Err(reader.error());
            }
            reader.rest.next_if(|(_, next)| *next == ';');
        } else if matches!(&*name, "import" | "from" | "pass") {
            reader.line();
        } else {
            return Err(reader.error());
        }
    }
}

fn is_quote(character: char) -> bool {
    matches!(character, '\'' | '"')
}

struct Reader<'a> {
    text: &'a str,
    rest: Peekable<CharIndices<'a>>,
    depth: usize,
}

impl Reader<'_> {
    fn peek(&mut self) -> Option<char> {
        self.rest.peek().map(|(_, character)| *character)
    }

    fn offset(&mut self) -> usize {
        self.rest.peek().map_or(self.text.len(), |(offset, _)| *offset)
    }

    /// An error message for the current position.
    fn error(&mut self) -> ErrorMessage {
        let offset = self.offset();
        let line = self.text[..offset].lines().count().max(1);
        let what = self.text[offset..].lines().next().unwrap_or_default();
        let what: String = what.chars().take(40).collect();
        message!(
            "line {line}: {what:?}: the file is read, not run: use only literal lists, strings and numbers"
        )
    }

    /// Skips spaces and comments, and also line ends if `lines` is set.
    fn skip(&mut self, lines: bool) {
        while let Some(next) = self.peek() {
            match next {
                '#' => self.line(),
                '\\' => self.pass(1),
                '\n' if !lines => return,
                _ if next.is_whitespace() => self.pass(1),
                _ => return,
            }
        }
    }

    /// Skips the rest of a line, but not its line ending.
    fn line(&mut self) {
        while self.rest.next_if(|(_, next)| *next != '\n').is_some() {}
    }

    fn pass(&mut self, count: usize) {
        self.rest.by_ref().take(count).for_each(|_| {});
    }

    fn word(&mut self) -> String {
        let is_part =
            |next: &(usize, char)| next.1.is_alphanumeric() || matches!(next.1, '_' | '.');
        std::iter::from_fn(|| self.rest.next_if(is_part)).map(|(_, character)| character).collect()
    }

    fn value(&mut self) -> Result<Value, ErrorMessage> {
        self.skip(false);
        if self.depth == MAX_DEPTH {
            return Err(self.error());
        }
        self.depth += 1;
        let value = self.any_value();
        self.depth -= 1;
        value
    }

    fn any_value(&mut self) -> Result<Value, ErrorMessage> {
        match self.peek() {
            Some(next) if is_quote(next) => self.texts(),
            Some('[') => self.list(']').map(|(all, _)| Value::Array(all)),
            // A single value in parentheses is not a tuple.
            Some('(') => self.list(')').map(|(mut all, is_list)| match all.pop() {
                Some(only) if !is_list => only,
                last => {
                    all.extend(last);
                    Value::Array(all)
                }
            }),
            Some('{') => self.table(),
            Some(next) if next.is_alphanumeric() || matches!(next, '-' | '+') => self.plain(),
            Some(_) | None => Err(self.error()),
        }
    }

    /// Parses adjacent string literals as one string.
    fn texts(&mut self) -> Result<Value, ErrorMessage> {
        let mut all = String::new();
        while self.peek().is_some_and(is_quote) {
            all += &self.text()?;
            self.skip(false);
        }
        Ok(Value::String(all))
    }

    fn text(&mut self) -> Result<String, ErrorMessage> {
        let start = self.offset();
        let quote = self.rest.next().map(|(_, quote)| quote.to_string()).unwrap_or_default();
        let long = quote.repeat(3);
        let end = if self.text[start..].starts_with(&long) { long } else { quote };
        self.pass(end.len() - 1);
        let mut all = String::new();
        loop {
            let offset = self.offset();
            if self.text[offset..].starts_with(&end) {
                self.pass(end.len());
                return Ok(all);
            }
            match self.rest.next().map(|(_, character)| character) {
                Some('\\') => match self.rest.next().map(|(_, character)| character) {
                    Some('n') => all.push('\n'),
                    Some('t') => all.push('\t'),
                    Some(character @ ('\\' | '\'' | '"')) => all.push(character),
                    Some(_) | None => return Err(self.error()),
                },
                Some('\n') if end.len() == 1 => return Err(self.error()),
                Some(character) => all.push(character),
                None => return Err(self.error()),
            }
        }
    }

    /// Parses values up to a closing bracket. Also returns whether there was a comma.
    fn list(&mut self, end: char) -> Result<(Vec<Value>, bool), ErrorMessage> {
        self.rest.next();
        let (mut all, mut is_list) = (Vec::new(), false);
        loop {
            self.skip(true);
            if self.rest.next_if(|(_, next)| *next == end).is_some() {
                return Ok((all, is_list));
            }
            if !all.is_empty() && !is_list {
                return Err(self.error());
            }
            all.push(self.value()?);
            self.skip(true);
            if self.rest.next_if(|(_, next)| *next == ',').is_some() {
                is_list = true;
            } else if self.peek() != Some(end) {
                return Err(self.error());
            }
        }
    }

    fn table(&mut self) -> Result<Value, ErrorMessage> {
        self.rest.next();
        let mut table = Table::new();
        loop {
            self.skip(true);
            if self.rest.next_if(|(_, next)| *next == '}').is_some() {
                return Ok(Value::Table(table));
            }
            let Value::String(name) = self.value()? else { return Err(self.error()) };
            self.skip(true);
            if self.rest.next_if(|(_, next)| *next == ':').is_none() {
                return Err(self.error());
            }
            self.skip(true);
            let value = self.value()?;
            table.insert(name, value);
            self.skip(true);
            if self.rest.next_if(|(_, next)| *next == ',').is_none() && self.peek() != Some('}') {
                return Err(self.error());
            }
        }
    }

    /// Parses a number, `True`, `False` or `None`.
    fn plain(&mut self) -> Result<Value, ErrorMessage> {
        let before = self.rest.clone();
        let sign = self.rest.next_if(|(_, next)| matches!(next, '-' | '+'));
        let word = self.word();
        let number = word.replace('_', "");
        let negative = sign.is_some_and(|(_, sign)| sign == '-');
        let value = match &*word {
            "True" => Some(Value::Boolean(true)),
            "False" => Some(Value::Boolean(false)),
            "None" => Some(Value::String(String::new())),
            _ => match (number.parse::<i64>(), number.parse::<f64>()) {
                (Ok(number), _) => Some(Value::Integer(if negative { -number } else { number })),
                (_, Ok(number)) if word.starts_with(|first: char| first.is_ascii_digit()) => {
                    Some(Value::Float(if negative { -number } else { number }))
                }
                _ => None,
            },
        };
        value.ok_or_else(|| {
            self.rest = before;
            self.error()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_values_are_understood_however_they_are_written() {
        let text = r#"
'''
hosts is a list of (IP address, port)
'''
import os  # for later

config = {
    'hosts': [
        ("localhost", 6_401),   # the first = 0
        ('127.0.' '0.1', 6402,),
    ],
    "ordering": ('casual')
}; last = -1.5
"#;
        let config: Table = toml::from_str(
            "last = -1.5\n[config]\nhosts = [[\"localhost\", 6401], [\"127.0.0.1\", 6402]]\nordering = \"casual\"",
        )
        .unwrap();
        assert_eq!(assigned(text), Ok(config));
    }

    #[test]
    fn code_is_refused_with_its_line_number() {
        for (text, line) in [
            ("config = {\n'hosts': [('h', port) for port in range(3)]}", "line 2"),
            ("config = {}\nconfig['ordering'] = 'total'", "line 2"),
            ("config = dict()", "line 1"),
            ("config = {'a' 1}", "line 1"),
            ("config = 'never ends\n'", "line"),
            ("config = [1 2]", "line 1"),
            ("config = {'a': 1", "line 1"),
        ] {
            let error = assigned(text).unwrap_err().to_string();
            assert!(error.starts_with(line) && error.contains("not run"), "{text}: {error}");
        }
        assert!(assigned(&format!("config = {}", "[".repeat(1 << 20))).is_err());
    }
}
