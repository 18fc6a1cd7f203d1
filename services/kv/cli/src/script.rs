//! The text syntax of transactions, which [`parse`] reads.
//!
//! ```text
//! # a lock that nobody holds, or that I hold
//! if
//!   locks/a absent
//! then
//!   put locks/a me
//!   get --prefix config/ --limit 10
//! else
//!   get locks/a
//! ```
//!
//! Each line holds one item. Quote a word that contains spaces or begins with `--`: `"two words"`.
//! Quoted words support `\n`, `\t`, `\"`, `\\` and `\x41`. `#` starts a comment.
//!
//! [`parse_nested`] also accepts leases, old revisions and nested transactions:
//!
//! ```text
//! if
//!   leader lease = 00000000000004d2
//! then
//!   put workers/a up --lease 00000000000004d2
//!   if
//!     config exists
//!   then
//!     get config --revision 7
//!   end
//! ```

use bytes::Bytes;
use synod_api::message::{Action, Compare, Relation, Span, Target, Txn};
use synod_error::{ErrorMessage, bail, message};

mod nested;

pub(crate) use nested::{parse_lease, parse_nested};

/// Parses the transaction in `text`.
pub(crate) fn parse(text: &str) -> Result<Txn, Mistake> {
    let mut txn = Txn::default();
    let mut section = None;
    for (line, number) in text.lines().zip(1..) {
        let mistake = |what: ErrorMessage| Mistake { line: number, what };
        let words = words(line).map_err(mistake)?;
        let plain: Vec<_> = words.iter().map(|word| &word.text[..]).collect();
        match (&plain[..], section) {
            ([], _) => {}
            ([b"if"], None) => section = Some(Section::If),
            ([b"then"], None | Some(Section::If)) => section = Some(Section::Then),
            ([b"else"], Some(Section::If | Section::Then)) => section = Some(Section::Else),
            ([b"if" | b"then" | b"else"], _) => {
                return Err(mistake("`if`, `then` and `else` come in this order, once".into()));
            }
            (_, None) => {
                return Err(mistake("a transaction begins with `if` or `then`".into()));
            }
            (_, Some(Section::If)) => txn.compares.push(compare(&words).map_err(mistake)?),
            (_, Some(Section::Then)) => txn.success.push(action(&words).map_err(mistake)?),
            (_, Some(Section::Else)) => txn.failure.push(action(&words).map_err(mistake)?),
        }
    }
    match section {
        Some(Section::Then | Section::Else) => Ok(txn),
        None | Some(Section::If) => {
            let (line, what) = (text.lines().count().max(1), "there is no `then`".into());
            Err(Mistake { line, what })
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    If,
    Then,
    Else,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: {what}")]
pub(crate) struct Mistake {
    line: usize,
    what: ErrorMessage,
}

struct Word {
    text: Vec<u8>,
    /// Words in quotes are never flags.
    is_quoted: bool,
}

impl Word {
    fn bytes(&self) -> Bytes {
        Bytes::copy_from_slice(&self.text)
    }

    fn is_flag(&self, name: &str) -> bool {
        !self.is_quoted && self.text == name.as_bytes()
    }

    fn number(&self) -> Result<u64, ErrorMessage> {
        let text = String::from_utf8_lossy(&self.text);
        text.parse().map_err(|_| message!("`{text}` is not a number"))
    }
}

fn words(line: &str) -> Result<Vec<Word>, ErrorMessage> {
    let mut words = Vec::new();
    let mut letters = line.chars().peekable();
    loop {
        while letters.next_if(|letter| letter.is_whitespace()).is_some() {}
        match letters.peek() {
            None | Some('#') => return Ok(words),
            Some('"') => {
                letters.next();
                words.push(Word { text: quoted(&mut letters)?, is_quoted: true });
                if letters.peek().is_some_and(|letter| !letter.is_whitespace()) {
                    bail!("a blank follows the closing quote");
                }
            }
            Some(_) => {
                let mut text = String::new();
                while let Some(letter) = letters.next_if(|letter| !letter.is_whitespace()) {
                    text.push(letter);
                }
                words.push(Word { text: text.into(), is_quoted: false });
            }
        }
    }
}

/// The rest of a word in quotes.
fn quoted(letters: &mut impl Iterator<Item = char>) -> Result<Vec<u8>, ErrorMessage> {
    let mut text = Vec::new();
    while let Some(letter) = letters.next() {
        match letter {
            '"' => return Ok(text),
            '\\' => match letters.next() {
                Some('n') => text.push(b'\n'),
                Some('t') => text.push(b'\t'),
                Some(same @ ('"' | '\\')) => text.push(same as u8),
                Some('x') => {
                    let digits: String = letters.by_ref().take(2).collect();
                    let byte = u8::from_str_radix(&digits, 16);
                    text.push(byte.map_err(|_| format!("`\\x{digits}` is not a byte"))?);
                }
                _ => bail!("after a backslash come n, t, x and two digits, \" or \\"),
            },
            other => text.extend_from_slice(other.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Err("a quote is not closed".into())
}

fn compare(words: &[Word]) -> Result<Compare, ErrorMessage> {
    let is_prefix = words.iter().any(|word| word.is_flag("--prefix"));
    let words: Vec<_> = words.iter().filter(|word| !word.is_flag("--prefix")).collect();
    let [key, rest @ ..] = &words[..] else { bail!("a comparison names a key") };
    let keys = span(is_prefix, key);
    let plain: Vec<_> = rest.iter().map(|word| &word.text[..]).collect();
    let (relation, target) = match &plain[..] {
        [b"absent"] => (Relation::Equal, Target::Version(0)),
        [b"exists"] => (Relation::Greater, Target::Version(0)),
        [what, relation, _] => {
            let relation = match *relation {
                b"=" => Relation::Equal,
                b"!=" => Relation::NotEqual,
                b"<" => Relation::Less,
                b">" => Relation::Greater,
                _ => bail!("a comparison is one of = != < >"),
            };
            let operand = &rest[2];
            let target = match *what {
                b"value" => Target::Value(operand.bytes()),
                b"version" => Target::Version(operand.number()?),
                b"created" => Target::Created(operand.number()?),
                b"modified" => Target::Modified(operand.number()?),
                _ => bail!("compare value, version, created or modified"),
            };
            (relation, target)
        }
        _ => {
            bail!(
                "write `KEY absent`, `KEY exists`, or `KEY value|version|created|modified \
                 =|!=|<|> OPERAND`"
            );
        }
    };
    Ok(Compare { keys, relation, target })
}

fn action(words: &[Word]) -> Result<Action, ErrorMessage> {
    let [verb, rest @ ..] = words else { bail!("an action is missing") };
    let (mut is_prefix, mut prev, mut limit) = (false, false, None);
    let mut operands = Vec::new();
    let mut rest = rest.iter();
    while let Some(word) = rest.next() {
        if word.is_flag("--prefix") {
            is_prefix = true;
        } else if word.is_flag("--prev") {
            prev = true;
        } else if word.is_flag("--limit") {
            limit = Some(rest.next().ok_or("--limit needs a number")?.number()?);
        } else if !word.is_quoted && word.text.starts_with(b"--") {
            bail!("a flag is one of --prefix, --prev, --limit N; put other words in quotes");
        } else {
            operands.push(word);
        }
    }
    match (&verb.text[..], &operands[..], limit) {
        (b"put", [key, value], None) if !is_prefix => {
            Ok(Action::Put { key: key.bytes(), value: value.bytes(), prev })
        }
        (b"get", [key], limit) if !prev => {
            Ok(Action::Get { keys: span(is_prefix, key), limit: limit.unwrap_or(u64::MAX) })
        }
        (b"delete", [key], None) => Ok(Action::Delete { keys: span(is_prefix, key), prev }),
        _ => Err("write `put KEY VALUE [--prev]`, `get [--prefix] KEY [--limit N]` or \
                  `delete [--prefix] KEY [--prev]`"
            .into()),
    }
}

fn span(is_prefix: bool, key: &Word) -> Span {
    if is_prefix { Span::prefix(key.bytes()) } else { Span::One(key.bytes()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(key: &'static str) -> Span {
        Span::One(key.into())
    }

    #[test]
    fn a_transaction_is_read_line_by_line() {
        let text = "
            # who holds the lock?
            if
              lock absent
              --prefix config/ modified < 9
              config/ --prefix modified < 9
              name value != \"a \\\"b\\\" \\x41\"   # quotes
            then
              put lock me --prev
              get --prefix config/ --limit 10
            else
              delete --prefix config/
              get lock";
        let compare = |keys, relation, target| Compare { keys, relation, target };
        let expected = Txn {
            compares: vec![
                compare(one("lock"), Relation::Equal, Target::Version(0)),
                compare(Span::prefix("config/"), Relation::Less, Target::Modified(9)),
                compare(Span::prefix("config/"), Relation::Less, Target::Modified(9)),
                compare(one("name"), Relation::NotEqual, Target::Value("a \"b\" A".into())),
            ],
            success: vec![
                Action::Put { key: "lock".into(), value: "me".into(), prev: true },
                Action::Get { keys: Span::prefix("config/"), limit: 10 },
            ],
            failure: vec![
                Action::Delete { keys: Span::prefix("config/"), prev: false },
                Action::Get { keys: one("lock"), limit: u64::MAX },
            ],
        };
        assert_eq!(parse(text), Ok(expected));
        let put = Action::Put { key: "--prefix".into(), value: "".into(), prev: false };
        assert_eq!(parse("then\nput \"--prefix\" \"\"").unwrap().success, [put]);
    }

    #[test]
    fn an_error_names_its_line() {
        for (text, line, what) in [
            ("", 1, "no `then`"),
            ("if\na absent", 2, "no `then`"),
            ("put a 1", 1, "begins with"),
            ("then\nput a 1\nif", 3, "in this order"),
            ("if\na version = x\nthen", 2, "not a number"),
            ("if\na size = 1\nthen", 2, "compare value"),
            ("if\na version >= 1\nthen", 2, "one of ="),
            ("if\na\nthen", 2, "absent"),
            ("then\nput a", 2, "put KEY VALUE"),
            ("then\nput a 1 --prefix", 2, "put KEY VALUE"),
            ("then\nget a --limit", 2, "needs a number"),
            ("then\nget a --all", 2, "in quotes"),
            ("then\nput a \"1", 2, "not closed"),
            ("then\nput a \"\\q\"", 2, "backslash"),
            ("then\nput a \"1\"2", 2, "blank"),
        ] {
            let mistake = parse(text).unwrap_err();
            assert!(
                mistake.line == line && mistake.what.to_string().contains(what),
                "{text:?}: {mistake}"
            );
        }
    }
}
