//! Tests of the parsers, of the borders between splits, and of the rule for headers.

use std::io::Cursor;

use super::boundary::record_start;
use super::csv::{Dialect, MAX_MULTILINE_BYTES, QuoteError, Records, push_unquoted};
use super::json::{parse_line, push_unescaped};
use super::{Layout, Rows, TableOptions, prepare};
use crate::builtin::doubts::{Doubt, Doubts};
use crate::input::find;
use crate::{Code, Items, Spec};

/// A reproducible sequence of choices.
struct Choices(u64);

impl Choices {
    fn below(&mut self, limit: usize) -> usize {
        self.0 += 1;
        synod_codec::hash(&self.0.to_le_bytes()) as usize % limit
    }

    fn text(&mut self, parts: &[&str], most: usize) -> String {
        (0..self.below(most + 1)).map(|_| parts[self.below(parts.len())]).collect()
    }
}

/// Random CSV, with the offset and the fields of each record.
fn random_csv(choices: &mut Choices) -> (String, Vec<(usize, Vec<String>)>) {
    let (mut text, mut records) = (String::new(), Vec::new());
    for _ in 0..12 {
        let (mut fields, mut written) = (Vec::new(), Vec::new());
        for _ in 0..=choices.below(3) {
            let field = choices.text(&["a", ",", "\n", "\"", "\n", "0123456789"], 4);
            let is_plain = !field.starts_with('"') && !field.contains([',', '\n']);
            written.push(match is_plain && choices.below(3) > 0 {
                true => field.clone(),
                false => format!("\"{}\"", field.replace('"', "\"\"")),
            });
            fields.push(field);
        }
        records.push((text.len(), fields));
        text += &(written.join(",") + ["\n", "\r\n"][choices.below(2)]);
    }
    (text, records)
}

#[test]
fn fields_come_back_as_they_were_written() {
    let mut choices = Choices(0);
    for _ in 0..200 {
        let (text, expected) = random_csv(&mut choices);
        let mut records = Records::new(text.as_bytes(), b',');
        for (start, fields) in expected {
            assert_eq!(records.position(), start, "{text:?}");
            records.advance().unwrap();
            let read = (0..records.width()).map(|index| match records.field(index) {
                (content, false) => content.to_vec(),
                (content, true) => {
                    let mut plain = Vec::new();
                    push_unquoted(content, &mut plain);
                    plain
                }
            });
            assert!(read.eq(fields.into_iter().map(String::into_bytes)), "{text:?}");
        }
    }
}

#[test]
fn every_border_is_the_start_of_a_record_and_borders_do_not_cross() {
    let mut choices = Choices(0);
    for round in 0..60 {
        let (text, records) = random_csv(&mut choices);
        let text = if round % 2 == 0 { &text } else { text.trim_end_matches(['\r', '\n']) };
        let mut previous = 0;
        for at in 1..=text.len() {
            let border = record_start(&mut Cursor::new(text), at as u64, b',').unwrap() as usize;
            let is_start =
                border == text.len() || records.iter().any(|(start, _)| *start == border);
            assert!(is_start && border >= at.max(previous), "{at} gave {border} in {text:?}");
            previous = border;
        }
    }
}

#[test]
fn escaped_fields_come_back_and_every_border_is_the_start_of_a_record() {
    let dialect = Dialect { has_backslashes: true, ..b','.into() };
    let mut choices = Choices(0);
    for _ in 0..100 {
        let (mut text, mut starts, mut fields) = (String::new(), Vec::new(), Vec::new());
        for _ in 0..8 {
            let field = choices.text(&["a", ",", "\n", "\"", "\\"], 5);
            let escaped = field.replace('\\', r"\\").replace('"', "\\\"");
            starts.push(text.len());
            text += &match choices.below(2) {
                0 => format!("\"{escaped}\"\n"),
                _ => escaped.replace(',', r"\,").replace('\n', "\\\n") + "\n",
            };
            fields.push(field);
        }
        starts.push(text.len());

        let mut records = Records::new(text.as_bytes(), dialect);
        for field in fields {
            records.advance().unwrap();
            let mut plain = Vec::new();
            dialect.push_unescaped(records.field(0).0, &mut plain);
            assert_eq!((records.width(), plain), (1, field.into_bytes()), "{text:?}");
        }
        let mut previous = 0;
        for at in 1..=text.len() {
            let border = record_start(&mut Cursor::new(&text), at as u64, dialect).unwrap();
            let is_start = starts.contains(&(border as usize));
            assert!(is_start && border >= previous.max(at as u64), "{at}: {border} in {text:?}");
            previous = border;
        }
    }
}

#[test]
fn a_border_is_found_in_a_long_field_that_looks_like_records() {
    let field =
        |bytes: usize| format!("x,\"{}\"\nlast,1\n", "looks,like a record\n".repeat(bytes / 20));
    let text = field(MAX_MULTILINE_BYTES - 20);
    let border = record_start(&mut Cursor::new(&text), 5, b',').unwrap() as usize;
    assert!(border >= text.len() - "last,1\n".len());
    let text = field(MAX_MULTILINE_BYTES + 20);
    assert_eq!(Records::new(text.as_bytes(), b',').advance(), Err(QuoteError::TooLong));
}

#[test]
fn json_is_valid_exactly_if_serde_json_accepts_it() {
    let valid =
        r#"{"a": [1, -0.5e+3, true, null, {}], "b":{"c":"x\n\u00e9\" and some more"},"d":[]}"#;
    let mut choices = Choices(0);
    for _ in 0..3_000 {
        let mut line = valid.to_owned();
        let at = 1 + choices.below(line.len() - 1);
        let parts = ["\"", "\\", ",", ":", "}", "]", "[", "0", "-", ".", "e", " ", "\t"];
        line.replace_range(at..at + choices.below(2), &choices.text(&parts, 1));
        let theirs = serde_json::from_str::<serde::de::IgnoredAny>(&line).is_ok();
        line.push('\n');
        assert_eq!(parse_line(line.as_bytes(), &[], &mut []).is_ok(), theirs, "{line}");
    }
    assert!(parse_line("[".repeat(100_000).as_bytes(), &[], &mut []).is_err());
}

#[test]
fn paths_lead_through_objects_arrays_and_keys_with_dots() {
    let line = br#"{"ab":0,"a":{"b":[5,{"c":"x"}]},"id.host":null,"\u0078":{"a":1}} "#;
    let paths = ["a.b.0", "a.b.1.c", "id.host", "x", "a.c", "b"].map(Vec::from);
    let mut found = [&b"old"[..]; 6];
    parse_line(line, &paths, &mut found).unwrap();
    assert_eq!(found, ["5", "\"x\"", "null", "{\"a\":1}", "", ""].map(str::as_bytes));
    let mut plain = Vec::new();
    push_unescaped(br"\u00e9\t\\u\/\ud83d\ude00 \ud83d.", &mut plain);
    assert_eq!(plain, "é\t\\u/😀 \u{fffd}.".as_bytes());
}

/// Plans a count of the first column in a file without an extension. Returns the layout, or the refusal.
fn plan_count(text: &str, has_header: Option<bool>) -> Result<Layout, String> {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("in"), text).unwrap();
    let options = TableOptions { has_header, columns: vec!["1".into()], ..TableOptions::default() };
    let mut spec = Spec::new(Code::Count(Items::Lines), vec!["in".into()], None);
    spec.table = Some(options.clone());

    let files = find(&spec, folder.path()).unwrap();
    prepare(&mut spec, &files).map_err(|error| error.to_string())?;
    Ok(Layout::read(&files[0], &options).unwrap().unwrap())
}

#[test]
fn a_number_in_the_first_record_does_not_show_that_it_is_data() {
    for text in ["city\t2020\nRome\t5\n", "city,2020\nRome,5\n", "2020\n5\n"] {
        let refusal = plan_count(text, None).err().unwrap_or_default();
        assert!(refusal.contains("--no-header"), "{text:?}: {refusal}");

        let header_bytes = text.find('\n').unwrap() + 1;
        assert_eq!(plan_count(text, Some(true)).unwrap().body_start, header_bytes);
        assert_eq!(plan_count(text, Some(false)).unwrap().body_start, 0);
    }
    for text in ["city 2020\nRome 5\n", "GET /a 200\n"] {
        assert!(plan_count(text, None).is_err_and(|refusal| refusal.contains("--format")));
    }
}

#[test]
fn quotes_in_a_count_of_words_do_not_join_its_records() {
    let text = "\"Hello\t1\nbig\t2\nworld\"\t3\n";
    let layout = plan_count(text, Some(false)).unwrap();
    let mut rows = Rows::new(text.as_bytes(), &layout);
    let mut doubts = Doubts::default();
    let mut count = 0;
    while matches!(rows.advance(&mut doubts), Ok(true)) {
        count += 1;
    }
    assert_eq!(count, 3);
    assert!(matches!(doubts.first, Some((Doubt::PlainQuotes, _))));
}
