//! Input that allows several readings: the job refuses it, or names the flag that settles it.

use std::collections::BTreeSet;

use synod_engine::Random;

use super::Site;

/// The standard output and standard error of a job over a file with this name and text.
fn over(name: &str, text: impl AsRef<[u8]>, command: &str) -> (String, String) {
    let site = Site::new();
    std::fs::write(site.path(name), text).unwrap();
    let ran = site.run(&command.split(' ').chain([name]).collect::<Vec<_>>());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&ran.stdout), text(&ran.stderr))
}

/// Checks the result over a `.csv` file, and its warning or error. An empty `note` allows none.
#[track_caller]
fn check(text: &str, command: &str, result: &str, note: &str) {
    let (out, errors) = over("in.csv", text, command);
    assert_eq!(out, result, "{errors}");
    assert!(errors.contains(note) && errors.is_empty() == note.is_empty(), "{errors}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_number_is_a_position_in_a_file_without_a_header() {
    let (text, note) = ("6,148,1\n1,85,0\n8,183,1\n", "--no-header");
    check(text, "sum --value 1", "count\tsum\tmin\tmax\tmean\n3\t15\t1\t8\t5\n", note);
    check(text, "count -c 1", "1\t1\n6\t1\n8\t1\n", note);
    check(text, "top -n 1 -c 3", "1\t2\n", note);
    check(text, "grep 8 -c 1", "8,183,1\n", note);
    check(text, "sort -n -c 1", "1,85,0\n6,148,1\n8,183,1\n", note);
    check(text, "grep 8 -c 1 --no-header", "8,183,1\n", "");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_number_that_is_also_the_name_of_another_column_is_refused() {
    let text = "id,1\n7,5\n";
    check(text, "count -c 1", "", "--select-by position or --select-by name");
    check(text, "count -c 1 --header", "", "--select-by");
    check(text, "count -c 1 --header --select-by position", "7\t1\n", "");
    check(text, "count -c 1 --select-by name", "5\t1\n", "");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_header_is_reported_unless_the_content_shows_it() {
    check("city,amount\nRome,5\n", "count -c 1", "Rome\t1\n", "");
    check("Oslo,NO\nRome,IT\n", "count -c 1", "Rome\t1\n", "taken for a header");
    check("Oslo,NA\nRome,5\n", "count -c 1", "Rome\t1\n", "taken for a header");
    check("city,2020\nRome,5\n", "count -c 1", "Rome\t1\n", "taken for a header");
    check("Sales\ncity,amount\nRome,5\n", "count -c 1", "Rome\t1\n", "--skip-lines");
}

#[test]
#[ignore = "ci: starts real processes"]
fn other_doubts_name_their_remedy() {
    let table = "city,amount\nRome,5\nOslo,7\n";
    for (text, command, note) in [
        (table.as_bytes(), "count -c 1", "cut at white space"),
        (table.as_bytes(), "count -c 1 --separator ,", "read as data"),
        (table.as_bytes(), "count --field 1 --separator ,", "--csv"),
        (table.as_bytes(), "sort", "--csv or --lines"),
        (b"a,b\n\"x\ny\",z\n", "grep x", "--csv"),
        (b"1,5;2,5\n3,5;4,5\n", "count -c 1 --no-header", "--separator"),
        (b"a 1\nb 2\n", "count -c 1 --no-header", "--separator"),
        (b"a,b\nsay \\\"hi\\\",1\n", "count -c a", "--escape"),
        (b"a,b\n,\nx,1\n", "count -c a", "all blank"),
        (b"a,b\n x ,1\n", "count -c a", "--trim"),
        (b"a,b\n,kg\nx,1\n", "count -c a", "looks like a header too"),
        (b"Sales,,\nx,1,2\ny,3,4\n", "count -c 1 --no-header", "may be a title"),
        (b"a,b\nRome,1\nROME,2\n", "count -c a", "differ only in case"),
        (b"a,b\nRome,1\nRome.,2\n", "sum --by a --value b", "differ only in case"),
        (b"M\xfcnchen\n", "grep ü", "Windows-1252"),
    ] {
        let (_, errors) = over("in", text, command);
        assert!(errors.contains("warning") && errors.contains(note), "{command}: {errors}");
    }
    assert_eq!(over("in", "b, he said\na, she said\n", "sort").1, "", "prose is no table");
}

#[test]
#[ignore = "ci: starts real processes"]
fn comments_above_the_header_are_left_out() {
    let text = "# by city, amount, \"year\n#\n# a,b\ncity,amount\nRome,5\n";
    check(text, "count -c city --split 5", "Rome\t1\n", "");
    check(text, "count -c 1", "Rome\t1\n", "--skip-lines");
    check("# a, b, c\n#id,city\n1,Rome\n", "count -c city", "Rome\t1\n", "");
    check("#,city\n1,Rome\n", "count -c 2", "Rome\t1\n", "");
    check("#f00,red\nnone,red\n", "count -c 2 --no-header", "red\t2\n", "");
}

#[test]
#[ignore = "ci: starts real processes"]
fn backslash_escapes_are_recognized_or_named() {
    let text = "k,v\n\"a \\\"b\\\", c\\\\\",1\n\"x\\\"\ny\",2\n";
    for split in ["32M", "3"] {
        let counts = "a \"b\", c\\\t1\n\"x\"\"\ny\"\t1\n";
        check(text, &format!("count -c k --split {split}"), counts, "");
    }
    check("k,v\n\"dir\\\",1\n", "count -c k", "dir\\\t1\n", "");
    check("k,v\na\\,b\\\",1\n", "count -c k --escape \\", "a,b\"\t1\n", "");
    check(text, "count -c k --escape \"", "", "--escape '\\'");
}

#[test]
#[ignore = "ci: starts real processes"]
fn padding_is_removed_if_it_follows_every_separator_or_on_request() {
    check("k, v\n1, \"a, b\"\n2, c\n", "count -c v --split 4", "a, b\t1\nc\t1\n", "");
    check("1, a\n2, a\n", "count -c 2 --no-header", "a\t2\n", "");
    check("k,v\n1, a \n2,a\n", "count -c v --trim", "a\t2\n", "");
}

#[test]
#[ignore = "ci: starts real processes"]
fn sorting_a_csv_file_keeps_its_header_on_top_and_its_records_whole() {
    let text = "name,size\nz,9\n\"b\na\",10\n";
    check(text, "sort", "name,size\n\"b\na\",10\nz,9\n", "");
    check(text, "sort -n --field 2 --separator ,", "name,size\nz,9\n\"b\na\",10\n", "");
    check("b 2\na 3\n", "sort --field 2", "", "--lines");
    check("id,title\n2,\"A\" b\n", "sort", "", "--lines");
    check(text, "sort --lines", "\"b\na\",10\nname,size\nz,9\n", "");
}

#[test]
#[ignore = "ci: starts real processes"]
fn jobs_read_the_output_of_others_whatever_the_keys() {
    let mut random = Random::new(1);
    for round in 0..12 {
        // In every other round, the unusual keys come after the records that decide the format.
        let parts = ["z", " ", "\t", "\"", "#", "360", ",", "\n"];
        let start = if round % 2 == 0 { "" } else { "z" };
        let mut key = || String::from_iter((0..3).map(|_| parts[random.below(8) as usize]));
        let mut keys = Vec::from_iter((0..60).map(|_| start.to_owned() + &key()));
        keys.extend((0..40).map(|number| format!("item{number}")));
        let records = keys.iter().map(|key| format!("\"{}\",2\n", key.replace('"', "\"\"")));
        let table = "key,value\n".to_owned() + &String::from_iter(records);
        let distinct = BTreeSet::from_iter(&keys).len();

        let output = |text: &str, command: &str| over("in", text, command).0;
        let total = |text: &str, column: &str| {
            let summed = output(text, &format!("sum --value {column}"));
            let mut fields = summed.lines().nth(1).unwrap_or_default().split('\t');
            [(); 2].map(|()| fields.next().and_then(|field| field.parse::<usize>().ok()))
        };
        let counted = output(&table, "count -c key");
        let top = output(&table, "top -n 100 -c key");
        let sorted = output(&counted, "sort -n -c 2");
        let found = output(&counted, "grep . -c 2");
        for text in [&counted, &top, &sorted, &found] {
            assert_eq!(total(text, "2"), [Some(distinct), Some(100)], "{text:?}");
            assert_eq!(total(&output(text, "count -c 1"), "2"), [Some(distinct); 2], "{text:?}");
        }
        let summed = output(&table, "sum --by key --value value");
        assert_eq!(total(&summed, "sum"), [Some(distinct), Some(200)], "{summed:?}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_late_record_that_lacks_the_tabs_of_the_first_is_refused() {
    let text = "a\t1\n".repeat(40) + "b 2\n";
    assert!(over("in", &text, "sum --value 2").1.contains("expected 2 fields"));
    assert!(over("in", &text, "sum --value 2 --format text").0.contains("41\t42"));
    assert_eq!(over("in", "a\t\t1\n", "count -c 2").0, "1\t1\n");
}
