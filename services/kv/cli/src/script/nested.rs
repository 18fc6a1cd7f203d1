//! The syntax of transactions with leases, old revisions and nesting.

use synod_api::limits::MAX_TXN_ACTIONS;
use synod_api::message::{self, Action};
use synod_api::mvcc::{Compare, Delete, LeaseId, NO_LEASE, Op, Put, Range, Target, Txn};
use synod_error::{ErrorMessage, bail};

use super::{Mistake, Section, Word, action, compare, words};

/// Parses a transaction in the syntax of [`parse`](super::parse), with these additions:
///
/// - In a branch, `if` starts a nested transaction, and `end` ends it.
/// - `put` takes `--lease ID`, and `get` takes `--revision N`.
/// - `KEY lease = ID` compares the lease of a key.
pub(crate) fn parse_nested(text: &str) -> Result<Txn, Mistake> {
    let mut parser = Parser::default();
    for (text, line) in text.lines().zip(1..) {
        words(text).and_then(|words| parser.line(words)).map_err(|what| Mistake { line, what })?;
    }
    let what = match parser.section {
        None | Some(Section::If) => "there is no `then`",
        Some(_) if parser.outer.is_empty() => return Ok(parser.txn),
        Some(_) => "a nested transaction has no `end`",
    };
    Err(Mistake { line: text.lines().count().max(1), what: what.into() })
}

/// Parses a lease id in hexadecimal, the form that `synod kv lease` and `etcdctl` print.
pub(crate) fn parse_lease(text: &str) -> Result<LeaseId, String> {
    let id = u64::from_str_radix(text, 16).map(u64::cast_signed);
    id.map_err(|_| format!("`{text}` is not a lease id, which has up to 16 hexadecimal digits"))
}

#[derive(Default)]
struct Parser {
    /// The innermost open transaction.
    txn: Txn,
    section: Option<Section>,
    /// The enclosing transactions, each with the branch that contains the next one.
    outer: Vec<(Txn, Section)>,
}

impl Parser {
    fn line(&mut self, words: Vec<Word>) -> Result<(), ErrorMessage> {
        let plain: Vec<_> = words.iter().map(|word| &word.text[..]).collect();
        match (&plain[..], self.section) {
            ([], _) => {}
            ([b"if"], None) => self.section = Some(Section::If),
            ([b"if"], Some(branch @ (Section::Then | Section::Else))) => {
                if self.outer.len() >= MAX_TXN_ACTIONS {
                    bail!("transactions nest at most {MAX_TXN_ACTIONS} deep");
                }
                self.outer.push((std::mem::take(&mut self.txn), branch));
                self.section = Some(Section::If);
            }
            ([b"then"], None | Some(Section::If)) => self.section = Some(Section::Then),
            ([b"else"], Some(Section::If | Section::Then)) => self.section = Some(Section::Else),
            ([b"end"], Some(Section::Then | Section::Else)) => {
                let (outer, branch) = self.outer.pop().ok_or("`end` ends a nested transaction")?;
                let nested = std::mem::replace(&mut self.txn, outer);
                self.section = Some(branch);
                self.push(Op::Txn(nested));
            }
            ([b"if" | b"then" | b"else" | b"end"], _) => {
                bail!("`if`, `then` and `else` come in this order, once");
            }
            (_, None) => bail!("a transaction begins with `if` or `then`"),
            (_, Some(Section::If)) => self.txn.compares.push(comparison(words)?),
            (_, Some(Section::Then | Section::Else)) => self.push(operation(words)?),
        }
        Ok(())
    }

    fn push(&mut self, op: Op) {
        match self.section {
            Some(Section::Else) => self.txn.failure.push(op),
            _ => self.txn.success.push(op),
        }
    }
}

fn comparison(mut words: Vec<Word>) -> Result<Compare, ErrorMessage> {
    // A comparison of a lease has the form of a comparison of a value.
    let mut operands = words.iter_mut().filter(|word| !word.is_flag("--prefix"));
    let field = operands.nth(1).filter(|field| field.text == b"lease");
    let is_lease = field.map(|field| field.text = b"value".into()).is_some();
    let message::Compare { keys, relation, target } = compare(&words)?;
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let target = match target {
        message::Target::Value(id) if is_lease => Target::Lease(lease(&id)?),
        message::Target::Value(value) => Target::Value(value),
        message::Target::Version(version) => Target::Version(signed(version)),
        message::Target::Created(revision) => Target::Created(signed(revision)),
        message::Target::Modified(revision) => Target::Modified(signed(revision)),
    };
    Ok(Compare { keys, relation, target })
}

fn operation(mut words: Vec<Word>) -> Result<Op, ErrorMessage> {
    let id = take_flag(&mut words, "--lease")?.map(|id| lease(&id.text)).transpose()?;
    let revision = take_flag(&mut words, "--revision")?.map(|word| word.number()).transpose()?;
    match (action(&words)?, id, revision) {
        (Action::Put { key, value, prev }, id, None) => {
            Ok(Op::Put(Put { prev, ..Put::new(key, value).with_lease(id.unwrap_or(NO_LEASE)) }))
        }
        (Action::Get { limit: 0, .. }, ..) => Err("--limit is at least 1".into()),
        (Action::Get { keys, limit }, None, revision) => {
            let limit = if limit == u64::MAX { 0 } else { limit };
            Ok(Op::Range(Range { limit, revision: revision.unwrap_or(0), ..Range::new(keys) }))
        }
        (Action::Delete { keys, prev }, None, None) => Ok(Op::Delete(Delete { keys, prev })),
        _ => Err("only `put` takes --lease, and only `get` takes --revision".into()),
    }
}

/// Removes the flag `name` from `words`, and returns its value.
fn take_flag(words: &mut Vec<Word>, name: &str) -> Result<Option<Word>, ErrorMessage> {
    let Some(position) = words.iter().position(|word| word.is_flag(name)) else { return Ok(None) };
    words.remove(position);
    let value = (position < words.len()).then(|| words.remove(position));
    value.map(Some).ok_or_else(|| format!("{name} needs a value").into())
}

fn lease(text: &[u8]) -> Result<LeaseId, ErrorMessage> {
    Ok(parse_lease(&String::from_utf8_lossy(text))?)
}

#[cfg(test)]
mod tests {
    use synod_api::message::{Relation, Span};

    use super::*;

    #[test]
    fn a_nested_transaction_ends_at_its_end() {
        let text = "if\na lease = ff\nthen\nif\nthen\nput a 1 --lease ff\nelse\nget a --revision 7\n\
                    end\ndelete b\nelse\nput b 2";
        let one = |key: &'static str| Span::One(key.into());
        let nested = Txn {
            compares: vec![],
            success: vec![Op::Put(Put::new("a", "1").with_lease(255))],
            failure: vec![Op::Range(Range { revision: 7, ..Range::new(one("a")) })],
        };
        let (relation, target) = (Relation::Equal, Target::Lease(255));
        let expected = Txn {
            compares: vec![Compare { keys: one("a"), relation, target }],
            success: vec![Op::Txn(nested), Op::Delete(Delete { keys: one("b"), prev: false })],
            failure: vec![Op::Put(Put::new("b", "2"))],
        };
        assert_eq!(parse_nested(text), Ok(expected));
    }

    #[test]
    fn an_error_names_its_line() {
        for (text, line, what) in [
            ("then\nif\nthen\nput a 1", 4, "no `end`"),
            ("then\nend", 2, "ends a nested"),
            ("then\nget a --lease 1", 2, "only `put`"),
            ("then\nput a 1 --lease", 2, "needs a value"),
            ("if\na lease = x\nthen", 2, "not a lease id"),
            (&"if\nthen\n".repeat(200), 259, "nest at most"),
        ] {
            let mistake = parse_nested(text).unwrap_err();
            assert!(
                mistake.line == line && mistake.what.to_string().contains(what),
                "{text:?}: {mistake}"
            );
        }
    }
}
