//! The built-in jobs over CSV and JSON Lines.

use std::fs;

use super::Site;
use crate::cluster::words;

const SALES: &str = "city,note,amount\r\n\
    Rome,plain,0.10\r\n\
    \"Oslo, NO\",\"two\nRome,lines,7\n\",-2\r\n\
    \"Rome\",5\" disk,0.2\r\n\
    \"a \"\"b\"\"\tc\",,\r\n\
    Rome,\"\",1e1";
const TOTALS: &str = "city\tcount\tsum\tmin\tmax\tmean\n\
    Oslo, NO\t1\t-2\t-2\t-2\t-2\n\
    Rome\t3\t10.3\t0.1\t10\t3.43333333333333\n\
    \"a \"\"b\"\"\tc\"\t0\t0\t\t\t\n";

/// The standard output of a job over a file `in` with this text.
fn over(text: impl AsRef<[u8]>, command: &str) -> String {
    let site = Site::new();
    fs::write(site.path("in"), text).unwrap();
    String::from_utf8(site.printed(&words(&format!("{command} in")))).unwrap()
}

/// The error of a job over a file `in` with this text.
fn error(text: &str, command: &str) -> String {
    let site = Site::new();
    site.write("in", text);
    site.refused(&words(&format!("{command} in")))
}

#[test]
#[ignore = "ci: starts real processes"]
fn sums_of_csv_are_exact_wherever_the_file_is_split() {
    for split in ["32M", "40", "7", "1"] {
        let sum = format!("sum --value amount --by city --workers 2 --split {split}");
        assert_eq!(over(format!("\u{feff}{SALES}"), &sum), TOTALS, "{split}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn many_keys_are_summed_within_little_memory() {
    let rows = (0..40_000).map(|number| format!("{:05} {}.5\n", number % 20_000, number / 20_000));
    let totals = over(
        rows.collect::<String>(),
        "sum --by 1 --value 2 --format text --workers 1 --memory 4M",
    );
    let expected = (0..20_000).map(|key| format!("{key:05}\t2\t2\t0.5\t1.5\t1"));
    assert!(totals.lines().skip(1).eq(expected));
}

#[test]
#[ignore = "ci: starts real processes"]
fn sums_beyond_128_bits_do_not_depend_on_the_order() {
    let numbers = ["1e38", "1e38", "1e-30", "-1e38", "0.1", "-1e38", "1e60", "-1e60"];
    let ends = format!("\t-1{0}\t1{0}\t", "0".repeat(60));
    for (first, split) in [(0, "32M"), (2, "32M"), (4, "9")] {
        let mut numbers = numbers;
        numbers.rotate_left(first);
        let total = over(numbers.join("\n"), &format!("sum --value 1 --no-header --split {split}"));
        assert!(total.contains(&format!("\n8\t0.100000000000000000000000000001{ends}")), "{total}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn files_are_read_as_spreadsheets_save_them() {
    let utf16: Vec<u8> = "\u{feff}city\tamount\r\nRome\t1200.5\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for (text, flags) in [
        (&utf16[..], ""),
        (b"sep=:\r\ncity:amount\r\nRome:1200.5\r\n", ""),
        (
            b"Sales, 2026;;\n;;\nCity;St\xfcck; Amount \nRome;1;1.200,50\n;;\n",
            " --decimal-mark , --skip-lines 1",
        ),
        (b"amount,city\n\"1,200.50\",Rome,\nNA,Rome\n", " --decimal-mark . --missing NA"),
        (b"city, amount\nRome, 1200.5\n\xef\xbb\xbfcity, amount\n", ""),
        (b"city,amount\nRome,amount\ncity|amount\nRome|1200.5\n", " --skip-lines 2"),
    ] {
        let total = over(text, &format!("sum --by city --value amount{flags}"));
        assert!(total.ends_with("mean\nRome\t1\t1200.5\t1200.5\t1200.5\t1200.5\n"), "{total}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn columns_are_found_in_each_file_by_name_or_by_number() {
    let site = Site::new();
    site.write("a.csv", "city,year\nRome,2025\nRome,2026\n");
    site.write("b", "year;city\n2026;Rome\n");
    site.write("c", "{\"city\":\"Rome\",\"year\":2026}\n");
    let printed = |command| String::from_utf8(site.printed(&words(command))).unwrap();
    assert_eq!(printed("count -c city -c year a.csv b c"), "Rome\t2025\t1\nRome\t2026\t3\n");
    assert_eq!(printed("top -n 1 --column year a.csv b c"), "2026\t3\n");
    assert_eq!(printed("count --column 1 --header a.csv"), "Rome\t2\n");
    assert_eq!(printed("count --column 1 --no-header a.csv"), "Rome\t2\ncity\t1\n");
    assert_eq!(printed("count --field 1 --separator , --no-header a.csv"), "Rome\t2\ncity\t1\n");
    assert!(site.refused(&words("sort -c city a.csv b")).contains("b: its header differs"));
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_field_is_plain_text_in_every_job() {
    let text = "\"a 1\t5\"\nb 1\t7\n";
    assert_eq!(over(text, "top --field 2 --accept separator"), "1\t2\n");
    assert_eq!(over(text, "grep ^\"a$ --field 1 --accept separator"), "\"a 1\t5\"\n");
    assert!(over(text, "sum --field 2 --accept separator").ends_with("\n2\t2\t1\t1\t1\n"));
    for job in ["top", "grep a", "sum"] {
        for flags in ["--field name", "--field 1 --csv"] {
            assert!(error(text, &format!("{job} {flags}")).contains("use --column"), "{job}");
        }
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn sort_and_grep_print_whole_records_below_the_header() {
    let text = "name,size\n\"b\nb\",10\nc,\na,9\n";
    assert_eq!(over(text, "sort -n -c size --reduces 3"), "name,size\nc,\na,9\n\"b\nb\",10\n");
    assert_eq!(over(text, "sort -r --csv --header"), "name,size\nc,\na,9\n\"b\nb\",10\n");
    assert_eq!(over(text, "grep ^[ab] -c name --split 4"), "name,size\n\"b\nb\",10\na,9\n");
    let site = Site::new();
    site.write("in", text);
    site.done(&words("sort -c name --reduces 2 in -o out"));
    assert_eq!(site.printed(&words("count -c size out")), b"\t1\n10\t1\n9\t1\n");
}

#[test]
#[ignore = "ci: starts real processes"]
fn json_lines_have_nested_fields() {
    let text = r#"{"user":{"name":"Zo\u00eb"},"items":[{"price":0.1}]}

        {"items":[{"price":"0.2"}],"user":{"name":"Zoë"}}
        {"user":null,"items":[]}"#;
    assert_eq!(
        over(text, "sum --by user.name --value items[0].price --split 30 --json"),
        "{\"key\":\"\",\"count\":0,\"sum\":0,\"min\":null,\"max\":null,\"mean\":null}\n\
         {\"key\":\"Zoë\",\"count\":2,\"sum\":0.3,\"min\":0.1,\"max\":0.2,\"mean\":0.15}\n"
    );
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_bad_record_is_named_with_its_file_and_line() {
    let rows = "k,v\n\"a\nb\",1\n".to_owned() + &"c,2\n".repeat(20);
    for (text, expected) in [
        (format!("{rows}d,x\n"), "/in, line 24: \"x\" is not a number"),
        (
            format!("{rows}d,\"1,234\"\n"),
            "line 24: \"1,234\" is not a number such as -1234.5; pass --decimal-mark",
        ),
        (format!("{rows}d,1,2\n"), "line 24: expected 2 fields separated by ',', found 3"),
        (format!("{rows}d\n"), "line 24: expected 2 fields"),
        (format!("{rows}\"d,1\ne,2\n"), "line 24: a quote is not closed"),
        ("{\"k\":1,\"v\":1}\n".repeat(9) + "{\"v\":1,}\n", "line 10: invalid JSON at byte 8"),
        ("[{\"v\":1}]".to_owned(), "JSON array"),
        ("k,w\n".to_owned(), "no column \"v\"; the first record has [\"k\", \"w\"]"),
        ("k,v,v\n".to_owned(), "both named"),
    ] {
        let error = error(&text, "sum --by k --value v --split 30");
        assert!(error.contains(expected), "{error}");
    }
    let skipped = over(format!("{rows}d,x\nd\n"), "sum --value v --skip-bad-records 2");
    assert!(skipped.contains("\n21\t41\t"), "{skipped}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_table_whose_records_end_with_cr_is_refused() {
    for table in ["city,note\rrome,a\r", "city,note\rrome,\"a\nb\"\r", "city,note\rrome,a\n"] {
        assert!(error(table, "count --column city").contains("CR alone"), "{table:?}");
    }
    assert_eq!(over("city,note\nrome,a\rb\noslo,c\n", "count --column city"), "oslo\t1\nrome\t1\n");
    assert_eq!(over("1 %\r2 %\rdone\n", "grep done"), "1 %\r2 %\rdone\n", "a log is no table");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_number_may_be_the_name_of_a_column() {
    let totals = over("city,2020\r\nrome,5\r\n", "sum --value 2020 --by city");
    assert!(totals.ends_with("rome\t1\t5\t5\t5\t5\n"), "{totals}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_table_with_literal_quotes_is_read_as_the_error_advises() {
    let table = "title, long\tplays\n\"Weird Al\" Live\t3\n12\" Mix\t4\n";
    assert!(error(table, "sum --value plays").contains("--format text --header"));
    for flags in ["--header --value 2", "--value plays --split 7"] {
        let totals = over(table, &format!("sum --format text {flags} --json"));
        assert!(totals.contains(r#""count":2,"sum":7"#), "{totals}");
    }
    let found = over(table, "grep Weird --format text --header");
    assert_eq!(found, "title, long\tplays\n\"Weird Al\" Live\t3\n");
}
