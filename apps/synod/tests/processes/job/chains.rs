//! Each built-in job reads the output of each, with random keys.

use std::collections::BTreeMap;

use serde_json::Value;
use synod_engine::Random;

use super::Site;

/// The number of occurrences of each key.
type Counts = BTreeMap<String, u64>;

/// Random keys of these parts. In odd rounds, they sort after the records that decide the format.
fn keys(round: u64, parts: &[&str]) -> Vec<String> {
    let mut random = Random::new(round);
    let start = if round.is_multiple_of(2) { "" } else { "z" };
    let mut part = || parts[random.below(parts.len() as u64) as usize];
    let unusual = (0..60).map(|_| [start, part(), part(), part()].concat());
    unusual.chain((0..40).map(|number| format!("item{number}"))).collect()
}

fn counts(keys: &[String]) -> Counts {
    let mut counts = Counts::new();
    keys.iter().for_each(|key| *counts.entry(key.clone()).or_default() += 1);
    counts
}

/// Saves the result of a job: as printed in the first two rounds, and later as a folder.
fn produce(site: &Site, round: u64, command: &str, name: &str) {
    let mut words = Vec::from_iter(command.split(' '));
    // The random keys of the first input have spaces and quotes anywhere.
    if words.contains(&"in") {
        words.extend(["--accept", "padding,plain-quotes"]);
    }
    if round < 2 || words.contains(&"--json") {
        return std::fs::write(site.path(name), site.printed(&words)).unwrap();
    }
    let reduces = if words[0] == "count" || words[0] == "sum" { "2" } else { "" };
    let reduces = ["--reduces", reduces].into_iter().filter(|_| !reduces.is_empty());
    site.printed(&Vec::from_iter(words.into_iter().chain(["--output", name]).chain(reduces)));
}

/// Runs each job over `name`, whose columns `key` and `value` hold `expected`. Returns the standard
/// error of each job whose result is wrong or missing.
fn misreadings(
    site: &Site,
    name: &str,
    [key, value]: [&str; 2],
    flags: &[&str],
    expected: &Counts,
) -> Vec<String> {
    let once: Counts = expected.keys().map(|key| (key.clone(), 1)).collect();
    let readers = [
        (format!("sum --by {key} --value {value}"), Some(("sum", expected))),
        (format!("count -c {key}"), Some(("count", &once))),
        (format!("top -n 999 -c {key}"), Some(("count", &once))),
        (format!("sort -n -c {value}"), None),
        (format!("grep ^[0-9]+$ -c {value}"), None),
    ];
    let misread = |(command, table): (String, Option<(&str, &Counts)>)| {
        let words = Vec::from_iter(command.split(' ').chain([name, "--json"]));
        let ran = site.run(&[&words, flags].concat());
        let rows = serde_json::Deserializer::from_slice(&ran.stdout).into_iter::<Value>();
        let rows = Vec::from_iter(rows.map(Result::unwrap));
        let is_right = ran.status.success()
            && rows.len() == expected.len()
            && table.is_none_or(|(field, table)| {
                rows.iter().all(|row| {
                    table
                        .get(row["key"].as_str().unwrap())
                        .is_some_and(|count| row[field] == *count)
                })
            });
        let errors = String::from_utf8_lossy(&ran.stderr);
        let verdict = if ran.status.success() { "" } else { "refused" };
        (!is_right).then(|| format!("{command} {name}: {verdict} {errors}"))
    };
    readers.into_iter().filter_map(misread).collect()
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_output_of_jobs_over_tables_is_read_exactly() {
    for round in 0..4 {
        let site = Site::new();
        let keys = keys(round, &["z", " ", "\t", "\"", "#", "360", ",", "\n", "\\", "{"]);
        let records = keys.iter().map(|key| format!("\"{}\",1\n", key.replace('"', "\"\"")));
        site.write("in", &("key,value\n".to_owned() + &String::from_iter(records)));

        for (name, command, columns) in [
            ("counted", "count -c key in", ["1", "2"]),
            ("top", "top -n 999 -c key in", ["1", "2"]),
            ("summed", "sum --by key --value value in", ["key", "sum"]),
            ("sorted", "sort -n -c 2 --tsv --no-header counted", ["1", "2"]),
            ("found", "grep . -c 2 --tsv --no-header counted", ["1", "2"]),
            ("sorted-sums", "sort -n -c sum summed", ["key", "sum"]),
            ("found-sums", "grep . -c sum summed", ["key", "sum"]),
            ("counted-json", "count -c key in --json", ["key", "count"]),
            ("top-json", "top -n 999 -c key in --json", ["key", "count"]),
            ("summed-json", "sum --by key --value value in --json", ["key", "sum"]),
        ] {
            produce(&site, round, command, name);
            // Without a header, only the flags show that keys may be quoted.
            let flags: &[&str] = if columns[0] == "1" { &["--tsv", "--no-header"] } else { &[] };
            let misread = misreadings(&site, name, columns, flags, &counts(&keys));
            assert_eq!(misread, [""; 0], "round {round}");
        }
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_output_of_jobs_over_words_and_lines_is_read_exactly() {
    let (word, field, line) = (4, 5, 6);
    let parts = ["z", "\"", "#", "360", " ", "\t"];
    for round in 0..4 {
        for (command, kinds) in [
            ("count in", word),
            ("top -n 999 in", word),
            ("count --field 1 --separator ; in", field),
            ("count --match .+ in", field),
            ("top -n 999 --lines in", field),
            ("count --lines in", line),
        ] {
            let site = Site::new();
            let keys = keys(round, &parts[..kinds]);
            site.write("in", &(keys.join("\n") + "\n"));
            produce(&site, round, command, "out");

            let flags =
                [if kinds == word { "--accept=plain-quotes" } else { "--tsv" }, "--no-header"];
            let misread = misreadings(&site, "out", ["1", "2"], &flags, &counts(&keys));
            assert_eq!(misread, [""; 0], "round {round}, {command}");
        }
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_count_of_lines_quotes_the_keys_that_the_next_job_would_split() {
    let site = Site::new();
    site.write("in", "Xbox\t360\nXbox\t360\nWii\t2\n");
    produce(&site, 0, "count --lines in", "counted");
    let sum = ["sum", "--value", "2", "--no-header", "counted"];
    assert!(site.refused(&sum).contains("--tsv"));
    let total = site.printed(&[&sum[..], &["--tsv"]].concat());
    assert!(total.ends_with(b"\n2\t3\t1\t2\t1.5\n"));
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_count_of_lines_that_start_with_a_quote_adds_up_without_a_format() {
    let site = Site::new();
    site.write("in", "\"Hello\n\"Hello\nworld\"\n");
    produce(&site, 0, "count --lines in", "counted");
    let total = site.printed(&["sum", "--value", "2", "--no-header", "counted"]);
    assert!(total.ends_with(b"\n2\t3\t1\t2\t1.5\n"));
}
