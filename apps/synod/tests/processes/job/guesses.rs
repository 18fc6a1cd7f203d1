//! Input that allows several readings: the job fails, and names the flag that settles it.

use super::Site;

/// The standard output and standard error of a job over a file with this name and text.
fn over(name: &str, text: impl AsRef<[u8]>, command: &str) -> (String, String) {
    let site = Site::new();
    std::fs::write(site.path(name), text).unwrap();
    let ran = site.run(&command.split(' ').chain([name]).collect::<Vec<_>>());
    assert!(ran.status.success() || ran.stdout.is_empty(), "{command} has failed with a result");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&ran.stdout), text(&ran.stderr))
}

/// Checks the result over a `.csv` file, or its error. An empty `note` allows none.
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
fn only_a_name_or_a_flag_shows_whether_there_is_a_header() {
    let text = "city,amount\nRome,5\n";
    for text in [text, "ssh,any\nhttp,80\n", "city,country\nRome,IT\n"] {
        check(text, "count -c 1", "", "--header or --no-header");
        for command in ["count -c 1 --separator ,", "sort --csv", "grep R --csv"] {
            let (out, errors) = over("in", text, command);
            assert!(out.is_empty() && errors.contains("--no-header"), "{command}: {errors}");
        }
    }
    for text in ["city\tcountry\nRome\tIT\n", "city\t2020\nRome\t5\n", "city\nRome\n"] {
        let (out, errors) = over("in", text, "count -c 1");
        assert!(out.is_empty() && errors.contains("--no-header"), "{text:?}: {errors}");
    }
    check("city,2020\nRome,5\n", "count -c 2020", "5\t1\n", "");
    check(text, "count -c 1 --header", "Rome\t1\n", "");
    check(text, "count -c city", "Rome\t1\n", "");
    check("Oslo,NO\nRome,IT\n", "sort", "", "--no-header");
    check("0,1,2\n5.5,6,7\n", "count -c 1", "", "--select-by");
}

#[test]
#[ignore = "ci: starts real processes"]
fn each_doubt_fails_the_job_until_a_flag_that_it_names_decides() {
    let table = b"city,amount\nRome,5\nOslo,7\n";
    let total = b"k,v\na,1\nTotal,1\n";
    let cases: [(&[u8], &str, &str, &str); 26] = [
        (table, "count -c 1", "--header", "Oslo\t1\nRome\t1\n"),
        (b"city country\nRome IT\n", "count -c 1", "--format text --header", "Rome\t1\n"),
        (table, "count -c 1 --separator ,", "--header", "Oslo\t1\nRome\t1\n"),
        (b"New York\t5\t100\n", "sum --field 3", "--separator \\t", "1\t100\t100\t100\t100\n"),
        (
            b"a 5\nXbox 360\t5\n",
            "sum --value 2",
            "--separator \t --no-header --skip-lines 1",
            "\t5\n",
        ),
        (b"New York\t5\n", "top --field 2", "--accept separator", "York\t1\n"),
        (b"a\t\t1\n", "count -c 2", "--format tsv --no-header", "\t1\n"),
        (b"Sales\ncity;sales\nRome;5\n", "count -c sales", "--skip-lines 1", "5\t1\n"),
        (b"a 1\nb 2\n", "count -c 1 --no-header", "--separator ,", "b 2\t1\n"),
        (b"a,b\nsay \\\"hi\\\",1\n", "count -c a", "--escape \\", "say \"hi\"\t1\n"),
        (b"a,b\n x ,1\n", "count -c a", "--trim", "x\t1\n"),
        (b"a,b\n x ,1\n", "count -c a --skip-bad-records 9", "--accept padding", " x \t1\n"),
        (b"a,b\n,kg\nx,1\n", "count -c a", "--accept first-records", "\t1\nx\t1\n"),
        (b"Sales,,\nx,1,2\n", "count -c 1 --no-header", "--skip-lines 1", "x\t1\n"),
        (b"M\xfcnchen\n", "count --match ü", "--accept windows-1252", "ü\t1\n"),
        (b"M\xfcnchen\n", "grep ü", "--accept windows-1252", "nchen\n"),
        (b"k;v\na;1.250\n", "sum --value v", "--decimal-mark ,", "\t1250\n"),
        (b"k;v\na;1.250\n", "sum --value v", "--decimal-mark .", "\t1.25\n"),
        (b"k,v,w\na,1\n", "count -c k", "--accept short-records", "a\t1\n"),
        (total, "count -c v", "--skip-bad-records 1", "1\t1\n"),
        (total, "count -c v", "--accept totals", "1\t2\n"),
        (b"{\"k\":1}\n", "count -c v", "--accept absent-keys", "\t1\n"),
        (b"a 1\nb\n", "count --field 2", "--accept short-records", "1\t1\n"),
        (b"\"a,7\",1\n", "count --field 1 --separator ,", "--accept plain-quotes", "a\"\t1\n"),
        (b"\"a,7,\",1\n", "sum --field 2 --separator ,", "--accept plain-quotes", "\t7\n"),
        (b"25\n4-\n", "sort -n", "--accept non-numbers", "4-\n25\n"),
    ];
    for (text, command, remedy, end) in cases {
        let (out, errors) = over("in", text, command);
        let named = remedy.split(' ').take(1 + usize::from(remedy.starts_with("--accept")));
        let named = Vec::from_iter(named).join(" ");
        assert!(out.is_empty() && errors.contains(&named), "{command}: {out}{errors}");
        let (out, errors) = over("in", text, &format!("{command} {remedy}"));
        assert!(out.ends_with(end), "{command} {remedy}: {out}{errors}");
    }
    check("a,1\n", "count --field 1 --separator ,", "", "--no-header");
    check("a,1\n", "count --field 1 --separator , --no-header", "a\t1\n", "");
    check("1,5;2,5\n3,5;4,5\n", "count -c 1 --no-header", "", "pass --separator");
    let errors = Site::new().refused(&["sum", "--value", "1", "--json", "absent"]);
    assert!(errors.contains("absent"), "the failure is also on standard error: {errors}");
    check("a\n", "count --accept all", "", "--accept takes short-records");
}

#[test]
#[ignore = "ci: starts real processes"]
fn clean_files_need_no_flag() {
    check("a,b\n,\nx,1\na,b\n", "count -c a", "x\t1\n", "");
    check("a,b\n", "count -c a", "", "");
    check("a,b\nRome,1\nROME,2\n", "count -c a", "ROME\t1\nRome\t1\n", "");
    check("a,b\nx,\ny,1\n", "count -c a", "x\t1\ny\t1\n", "");
    check("a,b\nx,hello\ny,3 cats\nz,bye\n", "top -n 1 -c a", "x\t1\n", "");
    check("name\n\"Doe, J\"\n\"Doe, J\"\n", "count -c name", "Doe, J\t2\n", "");
    check("k,v\nTotal,1\nA,1\n", "sort --header", "k,v\nA,1\nTotal,1\n", "");
    assert_eq!(over("in", "{\"a\":1}\n{\"b\":2}\n", "count -c b").0, "\t1\n2\t1\n");
    assert_eq!(over("in", "b, he said\na, she said\n", "sort").1, "", "prose is no table");
}

#[test]
#[ignore = "ci: starts real processes"]
fn titles_and_comments_need_skip_lines() {
    let text = "# by \"year\n#\n# a,b\ncity,amount\nRome,5\n";
    check(text, "count -c city", "", "--skip-lines");
    check(text, "count -c city --skip-lines 50", "", "larger than the number of lines");
    check("Sales\ncity,n\nBern,5\n", "sort --header", "", "--skip-lines");
    check("Sales,,\nx,n\na,5\n", "sum --value 2", "", "--skip-lines");
    check("Rome,5\n", "count -c city", "", "--no-header");
    check(text, "count -c city --skip-lines 3 --split 5", "Rome\t1\n", "");
    check("# id, city\nid,city\n1,Rome\n", "count -c city", "", "--skip-lines");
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
    check("1, a\n2, a\n", "count -c 2 --no-header", "", "--trim");
    check("k,v\n1, a \n2,a\n", "count -c v --trim", "a\t2\n", "");
}

#[test]
#[ignore = "ci: starts real processes"]
fn sorting_a_csv_file_keeps_its_header_on_top_and_its_records_whole() {
    let text = "name,size\nz,9\n\"b\na\",10\n";
    check(text, "sort --header", "name,size\n\"b\na\",10\nz,9\n", "");
    check(text, "sort -n -c 2 --header", "name,size\nz,9\n\"b\na\",10\n", "");
    check("b 2\na 3\n", "sort --field 2", "", "--lines");
    check(text, "sort", "", "--header or --no-header");
    check(text, "sort --lines", "\"b\na\",10\nname,size\nz,9\n", "");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_late_record_that_lacks_the_tabs_of_the_first_is_refused() {
    let text = "a\t1\n".repeat(40) + "b 2\n";
    assert!(over("in", &text, "sum --value 2 --no-header").1.contains("expected 2 fields"));
    assert!(over("in", &text, "sum --value 2 --format text").0.contains("41\t42"));
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_late_record_with_unexpected_quotes_is_refused() {
    for (header, usual, late, command, remedy) in [
        ("", "a\t1\n", "\"a\t1\nb\"\t1", "sum --value 2 --no-header", "--tsv"),
        ("", "a\t1\n", "\"a\"\t1", "count -c 1 --no-header", "--tsv"),
        ("k,v\n", "a,1\n", "a \\\"b\\\",1", "count -c k", "--escape \\"),
    ] {
        let start = header.to_owned() + &usual.repeat(100);
        assert_eq!(over("in", &start, command).1, "", "{usual:?} alone");

        let text = format!("{start}{late}\n");
        let (out, errors) = over("in", &text, &format!("{command} --split 200"));
        let flag = remedy.split(' ').next().unwrap();
        assert!(out.is_empty() && errors.contains(flag), "{late:?}: {errors}");
        assert_eq!(over("in", &text, &format!("{command} {remedy}")).1, "", "{late:?} {remedy}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn ordinary_irregular_text_is_in_no_doubt() {
    let log = "GET /a 200\nGET /b 404 not found\n".repeat(20) + "\tGET /c 200\nGET\t/d\t200\n";
    assert_eq!(
        over("in", log, "count -c 3 --format text"),
        ("200\t22\n404\t20\n".into(), String::new())
    );
    let padded = "a 1\n".repeat(40) + " b  2 \r\n";
    assert_eq!(
        over("in", padded, "count -c 2 --format text"),
        ("1\t40\n2\t1\n".into(), String::new())
    );
}

#[test]
#[ignore = "ci: starts real processes"]
fn counts_of_words_with_quotes_and_of_unusual_keys_add_up() {
    let late = "a\t1\n".repeat(40) + "\"Hello,\t2\n\"Yes\t3\nno\"\t4\n";
    for (text, total, flags) in [
        (&*late, "43\t49\t", " --accept plain-quotes"),
        ("\"Hello\t1\nbig\t2\nworld\"\t3\n", "3\t6\t", " --accept plain-quotes"),
        ("{\"a\": 1}\t2\n{\"a\": 2}\t3\n", "2\t5\t", ""),
        ("\t5\nTotal\t1\n", "2\t6\t", ""),
    ] {
        let (out, errors) =
            over("in", text, &format!("sum --value 2 --no-header --split 7{flags}"));
        assert!(out.lines().nth(1).is_some_and(|line| line.starts_with(total)), "{out}{errors}");
        assert_eq!(errors, "");
    }
    assert!(
        over("in", "a\t1\nb\t7\t1\n", "sum --value 2 --no-header").1.contains("expected 2 fields")
    );
}
