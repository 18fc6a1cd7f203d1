//! What built-in jobs make of lines.

use synod_jobs::{Counters, Failure};

use super::sort::key;
use super::*;
use crate::functions::{Emit, Sink};
use crate::{Items, Order};

#[derive(Default)]
struct Kept(Vec<String>);

impl Sink for Kept {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure> {
        self.0.push(format!("{}={}", String::from_utf8_lossy(key), String::from_utf8_lossy(value)));
        Ok(())
    }
}

fn mapped(code: &Code, text: &str) -> Vec<String> {
    check(code).unwrap();
    let (mut kept, mut counters) = (Kept::default(), Counters::new());
    let mut job = make(code, 1 << 20).unwrap();
    let mut out = Emit::new(&mut kept, &mut counters);
    job.map_lines(text.as_bytes(), &mut out).unwrap();
    job.end(&mut out).unwrap();
    kept.0.sort();
    kept.0
}

#[test]
fn items_are_words_lines_fields_or_matches() {
    let text = "GET /a 200\nGET  /b 404\n\nGET /a 200";
    let count = |items| mapped(&Code::Count(items), text);
    assert_eq!(count(Items::Words), ["/a=2", "/b=1", "200=2", "404=1", "GET=3"]);
    assert_eq!(count(Items::Lines), ["=1", "GET  /b 404=1", "GET /a 200=2"]);
    assert_eq!(count(Items::Field(2, None)), ["/a=2", "/b=1"]);
    assert_eq!(count(Items::Field(2, Some(b' '))), ["/a=2", "=1"]);
    assert_eq!(count(Items::Matches("/.".into())), ["/a=2", "/b=1"]);
    assert_eq!(count(Items::Matches("([0-9])00$".into())), ["2=2"]);
}

#[test]
fn grep_finds_what_is_in_one_line() {
    let grep = |pattern: &str, is_inverted| {
        let pattern = pattern.to_owned();
        mapped(&Code::Grep { pattern, is_inverted }, "ab\n\nb c\nx")
    };
    assert_eq!(grep("b", false), ["ab=", "b c="]);
    assert_eq!(grep("b", true), ["=", "x="]);
    assert_eq!(grep("b$", false), ["ab="]);
    assert_eq!(grep(r"b\s", false), ["b c="], "not over the end of a line");
    assert_eq!(grep("", false).len(), 4);
    assert!(check(&Code::Grep { pattern: "(".into(), is_inverted: false }).is_err());
}

#[test]
fn keys_compare_as_the_lines_should() {
    let sorted = |order: Order, right: &[&str]| {
        let mut lines = right.to_vec();
        lines.reverse();
        lines.sort_by_key(|line| key(order, line.as_bytes()).into_owned());
        assert_eq!(lines, right, "{order:?}");
    };
    let plain = Order::default();
    sorted(plain, &["", "a", "a b", "ab", "b"]);
    sorted(Order { is_reversed: true, ..plain }, &["b", "ab", "a b", "a", ""]);
    let numeric = Order { is_numeric: true, ..plain };
    sorted(numeric, &["-10", "-9.5 x", "no number", "0.5", "7", "10", "1e3"]);
    sorted(Order { is_reversed: true, ..numeric }, &["10", "7", "", "-9"]);
    sorted(Order { field: Some(2), ..plain }, &["z a", "y ab", "a b", "b b"]);
    sorted(Order { field: Some(2), is_numeric: true, ..plain }, &["z 9", "a 10", "b 10"]);
}
