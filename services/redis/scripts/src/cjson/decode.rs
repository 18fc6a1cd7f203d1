//! `cjson.decode`. As in Valkey, a zero byte ends the text, and strings need not be UTF-8.

use mlua::{Error, Result, Table, Value};

use super::Settings;
use crate::native::{Invocation, MAX_DEPTH};

pub(super) fn decode(call: &Invocation<'_>, settings: Settings) -> Result<Value> {
    let text = call.string(1)?;
    let text = text.as_bytes();
    if let [0, _, ..] | [_, 0, ..] = *text {
        return Err(call.error("JSON parser does not support UTF-16 or UTF-32"));
    }

    let mut decoder = Decoder { call, settings, text: &text, position: 0, token_start: 0 };
    let value = decoder.document()?;
    match decoder.token()? {
        Token::End => Ok(value),
        other => Err(decoder.unexpected("the end", &other)),
    }
}

enum Token {
    /// A brace, bracket, colon or comma.
    Mark(u8),
    Scalar(Value),
    End,
    Invalid(&'static str),
}

/// An array or object whose end has not been read.
enum Open {
    Array {
        table: Table,
        length: usize,
    },
    /// `key` belongs to the value that is being read.
    Object {
        table: Table,
        key: Value,
    },
}

struct Decoder<'a> {
    call: &'a Invocation<'a>,
    settings: Settings,
    text: &'a [u8],
    position: usize,
    /// The position that an error about the last token names.
    token_start: usize,
}

impl Decoder<'_> {
    fn document(&mut self) -> Result<Value> {
        let mut open = Vec::new();
        let mut token = self.token()?;
        loop {
            let mut value = match token {
                Token::Scalar(value) => value,
                Token::Mark(mark @ (b'[' | b'{')) => {
                    let table = self.new_table(open.len() + 1)?;
                    token = self.token()?;
                    match (mark, &token) {
                        (b'[', Token::Mark(b']')) | (b'{', Token::Mark(b'}')) => {
                            Value::Table(table)
                        }
                        (b'[', _) => {
                            open.push(Open::Array { table, length: 0 });
                            continue;
                        }
                        _ => {
                            open.push(Open::Object { table, key: self.key(token)? });
                            token = self.token()?;
                            continue;
                        }
                    }
                }
                other => return Err(self.unexpected("value", &other)),
            };

            // A complete value may complete the tables that enclose it.
            loop {
                let Some(innermost) = open.last_mut() else { return Ok(value) };
                let Some(table) = self.insert(innermost, value)? else { break };
                value = Value::Table(table);
                open.pop();
            }
            token = self.token()?;
        }
    }

    fn new_table(&self, depth: usize) -> Result<Table> {
        if depth > self.settings.decode_max_depth.min(MAX_DEPTH) {
            return Err(self.call.error(format_args!(
                "Found too many nested data structures ({depth}) at character {}",
                self.position
            )));
        }
        self.call.lua.create_table()
    }

    /// Stores `value`, and reads up to the next value. Returns the table if it ends instead.
    fn insert(&mut self, open: &mut Open, value: Value) -> Result<Option<Table>> {
        match open {
            Open::Array { table, length } => {
                *length += 1;
                table.raw_seti(*length, value)?;
                match self.token()? {
                    Token::Mark(b',') => Ok(None),
                    Token::Mark(b']') => Ok(Some(table.clone())),
                    other => Err(self.unexpected("comma or array end", &other)),
                }
            }
            Open::Object { table, key } => {
                table.raw_set(&*key, value)?;
                match self.token()? {
                    Token::Mark(b',') => {
                        *key = self.token().and_then(|token| self.key(token))?;
                        Ok(None)
                    }
                    Token::Mark(b'}') => Ok(Some(table.clone())),
                    other => Err(self.unexpected("comma or object end", &other)),
                }
            }
        }
    }

    /// Accepts `token` as the key of an object, and reads the colon after it.
    fn key(&mut self, token: Token) -> Result<Value> {
        let Token::Scalar(key @ Value::String(_)) = token else {
            return Err(self.unexpected("object key string", &token));
        };
        match self.token()? {
            Token::Mark(b':') => Ok(key),
            other => Err(self.unexpected("colon", &other)),
        }
    }

    fn unexpected(&self, expected: &str, token: &Token) -> Error {
        let found = match token {
            Token::Mark(b'{') => "T_OBJ_BEGIN",
            Token::Mark(b'}') => "T_OBJ_END",
            Token::Mark(b'[') => "T_ARR_BEGIN",
            Token::Mark(b']') => "T_ARR_END",
            Token::Mark(b':') => "T_COLON",
            Token::Mark(_) => "T_COMMA",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(reason) => reason,
        };
        let character = self.token_start + 1;
        self.call.error(format!("Expected {expected} but found {found} at character {character}"))
    }

    fn token(&mut self) -> Result<Token> {
        self.call.step()?;
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.text.get(self.position) {
            self.position += 1;
        }
        self.token_start = self.position;

        let (token, length) = match &self.text[self.position..] {
            [] | [0, ..] => (Token::End, 0),
            [mark @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => (Token::Mark(*mark), 1),
            [b'"', ..] => return self.string(),
            [b't', b'r', b'u', b'e', ..] => (Token::Scalar(Value::Boolean(true)), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Scalar(Value::Boolean(false)), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Scalar(Value::NULL), 4),
            [b'-' | b'0'..=b'9', ..] => return self.number(),
            rest if self.settings.decodes_invalid_numbers && is_outside_json(rest) => {
                return self.number();
            }
            _ => (Token::Invalid("invalid token"), 0),
        };
        self.position += length;
        Ok(token)
    }

    fn string(&mut self) -> Result<Token> {
        // Strings without escapes are not copied into this buffer.
        let mut unescaped = Vec::new();
        self.position += 1;
        let problem = loop {
            let rest = &self.text[self.position..];
            let length = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0));
            let (plain, rest) = rest.split_at(length.unwrap_or(rest.len()));
            self.position += plain.len();
            match rest {
                [b'"', ..] => {
                    self.position += 1;
                    let text = if unescaped.is_empty() {
                        plain
                    } else {
                        unescaped.extend_from_slice(plain);
                        &unescaped
                    };
                    return Ok(Token::Scalar(Value::String(self.call.lua.create_string(text)?)));
                }
                [b'\\', ..] => match unescape(rest) {
                    Ok((character, length)) => {
                        self.call.step()?;
                        unescaped.extend_from_slice(plain);
                        unescaped.extend(character.encode_utf8(&mut [0; 4]).bytes());
                        self.position += length;
                    }
                    Err(problem) => break problem,
                },
                _ => break "unexpected end of string",
            }
        };
        self.token_start = self.position;
        Ok(Token::Invalid(problem))
    }

    fn number(&mut self) -> Result<Token> {
        let rest = &self.text[self.position..];
        let text = &rest[..number_length(rest)];
        let number = if !self.settings.decodes_invalid_numbers && is_outside_json(rest) {
            None
        } else if text.iter().any(|byte| byte.eq_ignore_ascii_case(&b'x')) {
            // Rust does not parse hexadecimal fractions.
            self.call.lua.coerce_number(Value::String(self.call.lua.create_string(text)?))?
        } else {
            str::from_utf8(text).ok().and_then(|text| text.parse().ok())
        };
        self.position += text.len();
        Ok(number.map_or(Token::Invalid("invalid number"), |number| {
            Token::Scalar(Value::Number(number))
        }))
    }
}

/// The character for the escape at the start of `text`, and the length of the escape.
fn unescape(text: &[u8]) -> std::result::Result<(char, usize), &'static str> {
    let character = match text.get(1) {
        Some(&byte @ (b'"' | b'\\' | b'/')) => byte.into(),
        Some(b'b') => '\x08',
        Some(b'f') => '\x0c',
        Some(b't') => '\t',
        Some(b'n') => '\n',
        Some(b'r') => '\r',
        Some(b'u') => {
            // A surrogate pair takes two escapes.
            let units = text.chunks_exact(6).map_while(|escape| {
                let mut digits = escape.strip_prefix(b"\\u")?.iter();
                digits.try_fold(0, |unit, &digit| {
                    Some(unit << 4 | char::from(digit).to_digit(16)? as u16)
                })
            });
            return match char::decode_utf16(units).next() {
                Some(Ok(character)) => Ok((character, 6 * character.len_utf16())),
                _ => Err("invalid unicode escape code"),
            };
        }
        _ => return Err("invalid escape code"),
    };
    Ok((character, 2))
}

fn starts_with_word(text: &[u8], word: &str) -> bool {
    text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
}

/// Whether `text` starts with a form of number that C accepts and JSON does not.
fn is_outside_json(text: &[u8]) -> bool {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    text.starts_with(b"+")
        || matches!(unsigned, [b'0', b'x' | b'X' | b'0'..=b'9', ..])
        || ["inf", "nan"].iter().any(|word| starts_with_word(unsigned, word))
}

/// The length of the number at the start of `text`, by the rules of C's `strtod`.
fn number_length(text: &[u8]) -> usize {
    let skip_sign = |start| start + usize::from(matches!(text.get(start), Some(b'+' | b'-')));
    let skip_digits = |start: usize, radix| {
        start + text[start..].iter().take_while(|&&byte| char::from(byte).is_digit(radix)).count()
    };

    let start = skip_sign(0);
    let unsigned = &text[start..];
    if let Some(word) =
        ["infinity", "inf", "nan"].iter().find(|word| starts_with_word(unsigned, word))
    {
        return start + word.len();
    }
    let (start, radix, exponent_mark) = match unsigned {
        [b'0', b'x' | b'X', digit, ..] if digit.is_ascii_hexdigit() => (start + 2, 16, "p"),
        _ => (start, 10, "e"),
    };

    let mut end = skip_digits(start, radix);
    if text.get(end) == Some(&b'.') {
        end = skip_digits(end + 1, radix);
    }
    if starts_with_word(&text[end..], exponent_mark) {
        let digits = skip_sign(end + 1);
        if text.get(digits).is_some_and(u8::is_ascii_digit) {
            end = skip_digits(digits, 10);
        }
    }
    end
}
