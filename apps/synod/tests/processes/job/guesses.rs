//! Input that allows several readings: the job refuses it, or names the flag that settles it.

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
fn a_late_record_that_lacks_the_tabs_of_the_first_is_refused() {
    let text = "a\t1\n".repeat(40) + "b 2\n";
    assert!(over("in", &text, "sum --value 2").1.contains("expected 2 fields"));
    assert!(over("in", &text, "sum --value 2 --format text").0.contains("41\t42"));
    assert_eq!(over("in", "a\t\t1\n", "count -c 2").0, "1\t1\n");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_late_record_that_contradicts_a_guess_causes_a_warning() {
    // The first records fill more than the 256 KiB that are searched for quotes.
    let filler = "a".repeat(100);
    for (name, header, usual, late, command, note, remedy) in [
        ("in", "", "_ 1", "Xbox 360 1", "sum --value 2", "unlike the first", "--format text"),
        ("in", "", "_", "Xbox 360", "count -c 1", "unlike the first", "--format text"),
        ("in", "", "_ 1", "Xbox 360\t1", "count -c 1", "unlike the first", "--format text"),
        ("in", "k|v\n", "_|1", "a|2|1", "sum --value v --format text", "unlike", "--separator |"),
        ("in", "", "_\t1", "\"a\t1\nb\"\t1", "sum --value 2", "quotes may", "--tsv --no-header"),
        ("in", "", "_\t1", "\"a\"\t1", "count -c 1", "quotes may", "--tsv --no-header"),
        ("in", "k,v\n", "_,1", "a \\\"b\\\",1", "count -c k", "an escape", "--escape \\"),
        ("in.csv", "Oslo,open\n", "_,1", "Rome,open", "count -c 1", "a header", "--no-header"),
    ] {
        let start = header.to_owned() + &format!("{usual}\n").replace('_', &filler).repeat(3_000);
        assert_eq!(over(name, &start, command).1, "", "{usual:?} alone");

        let text = format!("{start}{late}\n");
        let errors = over(name, &text, &format!("{command} --split 100K")).1;
        assert!(errors.contains("warning") && errors.contains(note), "{late:?}: {errors}");
        assert_eq!(over(name, &text, &format!("{command} {remedy}")).1, "", "{late:?} {remedy}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn ordinary_irregular_text_causes_no_warning() {
    let log = "GET /a 200\nGET /b 404 not found\n".repeat(20) + "\tGET /c 200\nGET\t/d\t200\n";
    assert_eq!(over("in", log, "count -c 3"), ("200\t22\n404\t20\n".into(), String::new()));
    let padded = "a 1\n".repeat(40) + " b  2 \r\n";
    assert_eq!(over("in", padded, "count -c 2"), ("1\t40\n2\t1\n".into(), String::new()));
}

#[test]
#[ignore = "ci: starts real processes"]
fn counts_of_words_with_quotes_and_of_unusual_keys_add_up() {
    let late = "a\t1\n".repeat(40) + "\"Hello,\t2\n\"Yes\t3\nno\"\t4\n";
    for (text, total, note) in [
        (&*late, "43\t49\t", ""),
        ("\"Hello\t1\nbig\t2\nworld\"\t3\n", "3\t6\t", "quotes may"),
        ("{\"a\": 1}\t2\n{\"a\": 2}\t3\n", "2\t5\t", ""),
        ("\t5\n", "1\t5\t", ""),
    ] {
        let (out, errors) = over("in", text, "sum --value 2 --split 7");
        assert!(out.lines().nth(1).is_some_and(|line| line.starts_with(total)), "{out}{errors}");
        assert!(errors.contains(note) && errors.is_empty() == note.is_empty(), "{errors}");
    }
    assert!(over("in", "a\t1\nb\t7\t1\n", "sum --value 2").1.contains("cut at white space"));
}
