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
fn a_first_record_with_a_number_needs_a_flag() {
    let text = "6,148,1\n1,85,0\n8,183,1\n";
    for (command, result) in [
        ("sum --value 1", "count\tsum\tmin\tmax\tmean\n3\t15\t1\t8\t5\n"),
        ("count -c 1", "1\t1\n6\t1\n8\t1\n"),
        ("top -n 1 -c 3", "1\t2\n"),
        ("grep 8 -c 1", "8,183,1\n"),
        ("sort -n -c 1", "1,85,0\n6,148,1\n8,183,1\n"),
    ] {
        check(text, command, "", "--no-header");
        check(text, &format!("{command} --no-header"), result, "");
    }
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
fn a_header_is_reported_unless_a_name_or_a_flag_shows_it() {
    let text = "city,amount\nRome,5\n";
    check(text, "count -c 1", "Rome\t1\n", "taken for a header");
    check(text, "count -c 1 --header", "Rome\t1\n", "");
    check(text, "count -c city", "Rome\t1\n", "");
    check("Oslo,NO\nRome,IT\n", "sort", "Oslo,NO\nRome,IT\n", "taken for a header");
    check("0,1,2\n5.5,6,7\n", "count -c 1", "", "--select-by");
}

#[test]
#[ignore = "ci: starts real processes"]
fn other_doubts_name_their_remedy() {
    let table = "city,amount\nRome,5\nOslo,7\n";
    for (text, command, note) in [
        (table.as_bytes(), "count -c 1", "--separator"),
        (table.as_bytes(), "count -c 1 --separator ,", "read as data"),
        (b"New York\t5\t100\n", "sum --field 3", "cut at spaces too"),
        (b"New York\t5\n", "top --field 2", "cut at spaces too"),
        (b"a\t\t1\n", "count -c 2", "--separator"),
        (b"Sales\ncity;sales\nRome;5\n", "count -c sales", "--skip-lines"),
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
    check(table, "count --field 1 --separator ,", "Oslo\t1\nRome\t1\ncity\t1\n", "--column");
    check("1,5;2,5\n3,5;4,5\n", "count -c 1 --no-header", "", "pass --separator");
}

#[test]
#[ignore = "ci: starts real processes"]
fn titles_and_comments_need_skip_lines() {
    let text = "# by \"year\n#\n# a,b\ncity,amount\nRome,5\n";
    check(text, "count -c city", "", "--skip-lines");
    check(text, "count -c city --skip-lines 50", "", "larger than the number of lines");
    check("Sales\ncity,n\nBern,5\n", "sort", "Sales\nBern,5\ncity,n\n", "--skip-lines");
    check("Sales,,\nx,n\na,5\n", "sum --value 2", "", "--skip-lines");
    check("Rome,5\n", "count -c city", "", "--no-header");
    check(text, "count -c city --skip-lines 3 --split 5", "Rome\t1\n", "");
    check("# id, city\nid,city\n1,Rome\n", "count -c city", "Rome\t1\ncity\t1\n", "--skip-lines");
    check(";;\n\n#id;city\n1;Rome\n", "count -c city", "Rome\t1\n", "");
    check("#f00,red\nnone,red\n", "count -c 2 --no-header", "red\t2\n", "");
}

#[test]
#[ignore = "ci: starts real processes"]
fn backslash_escapes_need_their_flag() {
    let text = "k,v\n\"a \\\"b\\\", c\\\\\",1\n\"x\\\"\ny\",2\n";
    for split in ["32M", "3"] {
        let counts = "a \"b\", c\\\t1\n\"x\"\"\ny\"\t1\n";
        check(text, &format!("count -c k --escape \\ --split {split}"), counts, "");
    }
    check("k,v\n\"dir\\\",1\n", "count -c k", "dir\\\t1\n", "");
    check("k,v\na\\,b\\\",1\n", "count -c k --escape \\", "a,b\"\t1\n", "");
    check(text, "count -c k", "", "--escape '\\'");
}

#[test]
#[ignore = "ci: starts real processes"]
fn padding_is_removed_on_request() {
    check("k, v\n1, \"a, b\"\n2, c\n", "count -c v --trim --split 4", "a, b\t1\nc\t1\n", "");
    check("1, a\n2, a\n", "count -c 2 --no-header", " a\t2\n", "--trim");
    check("k,v\n1, a \n2,a\n", "count -c v --trim", "a\t2\n", "");
}

#[test]
#[ignore = "ci: starts real processes"]
fn sorting_a_csv_file_keeps_its_header_on_top_and_its_records_whole() {
    let text = "name,size\nz,9\n\"b\na\",10\n";
    check(text, "sort", "name,size\n\"b\na\",10\nz,9\n", "");
    check(text, "sort -n --field 2 --separator ,", "name,size\nz,9\n\"b\na\",10\n", "header");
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
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_late_record_with_unexpected_quotes_causes_a_warning() {
    for (header, usual, late, command, remedy) in [
        ("", "a\t1\n", "\"a\t1\nb\"\t1", "sum --value 2", "--tsv --no-header"),
        ("", "a\t1\n", "\"a\"\t1", "count -c 1", "--tsv --no-header"),
        ("k,v\n", "a,1\n", "a \\\"b\\\",1", "count -c k", "--escape \\"),
    ] {
        let start = header.to_owned() + &usual.repeat(100);
        assert_eq!(over("in", &start, command).1, "", "{usual:?} alone");

        let text = format!("{start}{late}\n");
        let errors = over("in", &text, &format!("{command} --split 200")).1;
        let (flag, _) = remedy.split_once(' ').unwrap();
        assert!(errors.contains("warning") && errors.contains(flag), "{late:?}: {errors}");
        assert_eq!(over("in", &text, &format!("{command} {remedy}")).1, "", "{late:?} {remedy}");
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
        (&*late, "43\t49\t", "plain characters"),
        ("\"Hello\t1\nbig\t2\nworld\"\t3\n", "3\t6\t", "plain characters"),
        ("{\"a\": 1}\t2\n{\"a\": 2}\t3\n", "2\t5\t", ""),
        ("\t5\n", "1\t5\t", "--separator"),
    ] {
        let (out, errors) = over("in", text, "sum --value 2 --split 7");
        assert!(out.lines().nth(1).is_some_and(|line| line.starts_with(total)), "{out}{errors}");
        assert!(errors.contains(note) && errors.is_empty() == note.is_empty(), "{errors}");
    }
    assert!(over("in", "a\t1\nb\t7\t1\n", "sum --value 2").1.contains("expected 2 fields"));
}
