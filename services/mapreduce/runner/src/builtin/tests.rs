//! Tests of the built-in jobs.

use synod_mapreduce_core::{Counters, Failure};

use super::sort::Sort;
use super::*;
use crate::functions::{Emit, Sink};
use crate::sort::sorter::Sorter;
use crate::{Items, Order};

#[derive(Default)]
struct Kept(Vec<String>);

impl Sink for Kept {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure> {
        self.0.push(format!("{}={}", String::from_utf8_lossy(key), String::from_utf8_lossy(value)));
        Ok(())
    }
}

impl Sink for Sorter<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure> {
        self.put(0, key, value)
    }
}

fn mapped(code: &Code, text: impl AsRef<[u8]>) -> Vec<String> {
    check(code).unwrap();
    let (mut kept, mut counters) = (Kept::default(), Counters::new());
    let task = Task { phase: synod_mapreduce_core::Phase::Map, number: 0 };
    let mut spec = Spec::new(code.clone(), Vec::new(), None);
    spec.accepts = vec!["windows-1252".into()];
    let mut job = make(&spec, task, 1 << 20).unwrap();
    let mut out = Emit::new(&mut kept, &mut counters);
    job.map_lines(text.as_ref(), &mut out).unwrap();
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
        lines.sort_by_key(|line| Sort::key_of(order, line.as_bytes()));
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

#[test]
fn numbers_are_compared_exactly() {
    let ascending = [
        "-1e400",
        "-9223372036854775807",
        "-9223372036854775806",
        "-1.05",
        "-1",
        "-1e-400",
        "0",
        "1e-401",
        "1e-400",
        ".1",
        "0.10000000000000000001",
        "0.101",
        "+2",
        " 03",
        "999999999999999999.9",
        "+1000000000000000000",
        " 1000000000000000001",
        "1e126",
        "2E+400",
        "1e99999999999999999999",
    ];
    let number = |text: &str| {
        let mut key = Vec::new();
        crate::sort::key::Decimal::scientific(text.as_bytes()).0.push(&mut key);
        key
    };
    let numeric = Order { is_numeric: true, ..Order::default() };
    for pair in ascending.windows(2) {
        assert!(number(pair[0]) < number(pair[1]), "{pair:?}");
        assert!(
            Sort::key_of(numeric, pair[0].as_bytes()) < Sort::key_of(numeric, pair[1].as_bytes()),
            "{pair:?}"
        );
    }
    for (one, other) in [("-0", "0.00"), ("1.50", "01.5"), ("1e3", "1000"), ("2e", "2")] {
        assert_eq!(number(one), number(other));
    }
}

#[test]
fn a_nul_byte_in_a_field_does_not_end_the_field() {
    let order = Order { field: Some(2), ..Order::default() };
    assert!(Sort::key_of(order, b"z a") < Sort::key_of(order, b"a a\0"));
}

#[test]
fn patterns_match_latin_1_and_ignore_the_line_end() {
    let text = b"Bern\nM\xfcnchen 5\x80\nBonn\r\n";
    let found = |pattern: &str, is_inverted| {
        mapped(&Code::Grep { pattern: pattern.into(), is_inverted }, text).len()
    };
    for pattern in ["M.nchen", "München", r"^\w+ 5€$", "(?i)MÜN", r"(?-u:\xFC)", "onn$"] {
        assert_eq!((found(pattern, false), found(pattern, true)), (1, 2), "{pattern}");
    }
    let words = Code::Count(Items::Matches(r"M\w+".into()));
    assert_eq!(mapped(&words, text), ["München=1"]);
    let anchored = Code::Grep { pattern: r"\Ab".into(), is_inverted: false };
    assert_eq!(mapped(&anchored, "a\nb\n"), ["b="]);
}

#[test]
fn grep_finds_the_same_lines_in_a_text_as_in_each_line_alone() {
    let texts: [&[u8]; 3] =
        [b"ab\r\n\r\nb c\r\na\rb\r\n#\r\nb", b"ab\n\nb c\n#a\nb\n\n", b"a\xfcb\nab\n\xa0\nb\n"];
    let patterns = [
        "b",
        "b$",
        "^b",
        "^$",
        r"b\s",
        r"b\r",
        "[^#]*b",
        "^[^#]*$",
        r"\B",
        r"a\b",
        "a[[:^alpha:]]b",
        "ab|c",
        "",
    ];
    for (text, pattern) in texts.into_iter().flat_map(|text| patterns.map(|one| (text, one))) {
        let regex = regex::Regex::new(pattern).unwrap();
        let is_match =
            |line: &&[u8]| regex.is_match(&pattern::to_utf8(crate::functions::without_cr(line)));
        let found = crate::functions::lines(text).filter(is_match);
        let mut expected: Vec<_> =
            found.map(|line| format!("{}=", String::from_utf8_lossy(line))).collect();
        expected.sort();
        let code = Code::Grep { pattern: pattern.into(), is_inverted: false };
        assert_eq!(mapped(&code, text), expected, "{pattern} in {text:?}");
    }
}

#[test]
fn sorted_lines_come_back_from_maps_of_both_record_forms() {
    let long = format!("x {}", "f".repeat(300));
    let ascending = ["", "z a", "y b\r", "a c\0", "b d \u{1}\r", "c e", &long];
    let text = ascending.join("\n");
    for is_reversed in [false, true] {
        let order = Order { field: Some(2), is_reversed, ..Order::default() };
        let spec = Spec::new(Code::Sort(order), Vec::new(), None);
        let task = Task { phase: synod_mapreduce_core::Phase::Map, number: 0 };
        let mut counters = Counters::new();
        let folder = tempfile::tempdir().unwrap();
        let mut sorter = Sorter::new(&folder.path().join("run"), 1, 1 << 20, None);
        let mut job = make(&spec, task, 1 << 20).unwrap();
        job.map_lines(text.as_bytes(), &mut Emit::new(&mut sorter, &mut counters)).unwrap();

        let mut printed = Kept::default();
        let mut run = sorter.finish().unwrap().read(0).unwrap();
        let mut out = Emit::new(&mut printed, &mut counters);
        sort::print_all(&spec, order, task, &mut run, &mut out).unwrap();
        let mut expected: Vec<_> = ascending.iter().map(|line| format!("{line}=")).collect();
        if is_reversed {
            expected.reverse();
        }
        assert_eq!(printed.0, expected);
    }
}
