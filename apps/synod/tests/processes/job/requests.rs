//! Invalid jobs, which are refused at once or fail with a reason, and jobs that need no code.

use std::fs;

use super::{SPLIT, Site};

#[test]
#[ignore = "ci: starts real processes"]
fn what_cannot_be_done_is_refused_before_anything_starts() {
    let site = Site::with_books();
    site.write("map", "cat");
    fs::create_dir(site.path("there")).unwrap();
    let refused = |words: &[&str], why: &str| {
        let run = ["run", "-i", "book-0.txt", "-o", "out", "--map"];
        let stderr = site.refused(&[&run[..], words].concat());
        assert!(stderr.contains(why) && stderr.contains("nothing was changed"), "{stderr}");
    };
    refused(&["./map"], "chmod +x ./map");
    refused(&["cat", "in"], "name inputs with -i");
    refused(&["map"], "write ./map for the file");
    refused(&["cat", "-i", "hdfs:///in"], "start with synod://");
    refused(&["./absent"], "there is no program ./absent");
    refused(&["cat", "-i", "absent-*.gz"], "absent-*.gz does not exist");
    assert!(!site.path("jobs").exists(), "not even a job");
    let stderr = site.run(&["run", "-i", "book-0.txt", "-o", "there", "--map", "cat"]);
    assert!(String::from_utf8(stderr.stderr).unwrap().contains("there exists"));
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_program_that_does_not_do_its_work_is_named() {
    let site = Site::with_books();
    site.write("long", &"many words\n".repeat(100_000));
    let fails = |map: &str, why: &str| {
        let run = ["run", "--reduce", "cat", "-o", "out", "--max-attempts", "2", "-i", "long"];
        let stderr = site.refused(&[&run[..], &["--map", map]].concat());
        assert!(stderr.contains(why) && stderr.contains("synod job try"), "{stderr}");
        stderr
    };
    fails("echo oh dear >&2; exit 7", "oh dear");
    fails("head -n 1", "there was more");
    fails("head -c 300000000 /dev/zero; cat > /dev/null", "without a line end");
    let run = ["run", "--map", "cat > /dev/null", "--reduce", "cat", "-i", "long", "-o", "out"];
    let stderr = site.refused(&run);
    assert!(stderr.contains("printed nothing"), "{stderr}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_failed_job_resumes_after_its_cause_is_fixed() {
    let site = Site::with_books();
    site.program("reduce", "echo a bug >&2; exit 1");
    let run = ["run", "--map", SPLIT, "--reduce", "./reduce", "-i", "book-*.txt", "-o", "out"];
    let stderr = site.refused(&run);
    assert!(stderr.contains("a bug") && stderr.contains("synod job try 1 reduce-"), "{stderr}");
    site.program("reduce", super::SUM);
    let tried = site.run(&["try", "1", "reduce-0"]);
    assert!(tried.status.success() && !tried.stdout.is_empty());
    assert!(site.run(&["resume", "1"]).status.success());
    assert_eq!(site.output("out"), site.counted());
}

#[test]
#[ignore = "ci: starts real processes"]
fn records_that_crash_a_program_are_found_and_left_out() {
    let site = Site::new();
    let lines: Vec<_> = (1..=20_000).map(|line| line.to_string()).collect();
    site.write("in", &lines.join("\n"));
    site.program("map", "awk '/^777$|^15001$/ { exit 1 } { print $1 % 2 }'");
    let run = ["run", "--map", "./map", "--reduce", "uniq -c", "-i", "in", "-o", "out"];
    let stderr = site.refused(&run);
    assert!(stderr.contains("number 777 of the task: \"777\""), "{stderr}");
    let counts = site.done(&[&run[..], &["--skip-bad-records", "2"]].concat());
    let counts: Vec<_> = counts.iter().map(|line| line.trim()).collect();
    assert_eq!(counts, ["9998 1", "10000 0"]);
    assert_eq!(site.status()["counters"]["records left out"], 2);
}

#[test]
#[ignore = "ci: starts real processes"]
fn hadoops_flags_are_understood() {
    let site = Site::with_books();
    let run = ["run", "-input", "book-*.txt", "-output", "out", "-mapper", SPLIT, "-reducer"];
    let more = ["cat >/dev/null; echo $a_b $C; echo reporter:counter:g,n,2 >&2", "-cmdenv", "C=d"];
    let lines = site.done(&[&run[..], &more, &["-D", "a.b=e", "-numReduceTasks", "2"]].concat());
    assert_eq!(lines, ["e d", "e d"]);
    assert_eq!(site.status()["counters"]["g,n"], 4);
}

#[test]
#[ignore = "ci: starts real processes"]
fn built_in_jobs_answer_at_once() {
    let site = Site::new();
    site.write("log", "a GET /x\nb GET /y\na PUT /x\na GET /x\n");
    let answer = |words: &[&str]| String::from_utf8(site.printed(words)).unwrap();
    assert_eq!(answer(&["top", "--field", "1", "log"]), "a\t3\nb\t1\n");
    assert_eq!(answer(&["grep", "PUT|/y", "log"]), "b GET /y\na PUT /x\n");
    assert_eq!(answer(&["sort", "-u", "log"]), "a GET /x\na PUT /x\nb GET /y\n");
    assert_eq!(
        answer(&["run", "count", "--match", "GET|PUT", "log", "--reduces", "1"]),
        "GET\t3\nPUT\t1\n"
    );
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_mapper_may_start_with_a_command_of_the_shell() {
    let site = Site::new();
    site.write("in", "a\n");
    site.write("map.sh", "tr a b");
    for map in [". ./map.sh", "exec tr a b"] {
        assert_eq!(site.printed(&["run", "-i", "in", "--map", map]), b"b\n", "{map}");
    }
    let error = site.refused(&["run", "-i", "in", "--max-attempts", "1", "--map", "exit 3"]);
    assert!(error.contains("code 3"), "{error}");
}
