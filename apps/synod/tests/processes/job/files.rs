//! Jobs over realistic input files, and over files that change.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;

use super::Site;
use crate::cluster::synod;

#[test]
#[ignore = "ci: starts real processes"]
fn a_mapper_gets_the_name_of_each_small_file() {
    let site = Site::new();
    site.write("orders", "book\npen\n");
    site.write("blob", "ann\n");
    std::os::unix::fs::symlink("blob", site.path("users")).unwrap();
    let map = r#"sed "s|^|${mapreduce_map_input_file##*/} |""#;
    let lines = site.done(&["run", "--map", map, "-i", "orders", "users", "-o", "out"]);
    assert_eq!(lines, ["orders book", "orders pen", "users ann"]);
}

#[test]
#[ignore = "ci: starts real processes"]
fn keys_have_no_line_end_and_no_byte_order_mark() {
    let site = Site::new();
    site.write("in", "\u{feff}rome\r\noslo\r\nrome");
    let run =
        |map| site.printed(&["run", "--map", map, "--reduce", "cat", "--reduces", "1", "-i", "in"]);
    assert_eq!(run(r#"while read -r line; do echo "<$line>"; done"#), b"<oslo>\n<rome>\n<rome>\n");
    assert_eq!(run(r#"awk '{ printf "%s\r\n", $0 }'"#), b"oslo\nrome\nrome\n");
    assert_eq!(site.printed(&["count", "--lines", "in"]), b"oslo\t1\nrome\t2\n");
    let unended = ["run", "--map", r"tr -d '\n'", "-i", "in", "in"];
    assert_eq!(site.printed(&unended), b"romeoslorome\nromeoslorome");
}

#[test]
#[ignore = "ci: starts real processes"]
fn sort_and_grep_print_the_original_bytes() {
    let site = Site::new();
    fs::write(site.path("in"), b"b\xfc\r\na\tz\na\r\na\n").unwrap();
    assert_eq!(site.printed(&["sort", "in"]), b"a\r\na\na\tz\nb\xfc\r\n");
    assert_eq!(site.printed(&["sort", "-u", "in"]), b"a\r\na\tz\nb\xfc\r\n");
    assert_eq!(site.printed(&["sort", "-r", "in"]), b"b\xfc\r\na\tz\na\r\na\n");
    let grep = ["grep", "^(a|bü)$", "in", "--accept", "windows-1252"];
    assert_eq!(site.printed(&grep), b"b\xfc\r\na\r\na\n");
}

#[test]
#[ignore = "ci: starts real processes"]
fn an_unsupported_format_is_refused_before_a_job_exists() {
    let site = Site::new();
    site.write("in.zip", "PK\x03\x04\x14\0word");
    let error = site.refused(&["grep", "word", "in.zip"]);
    assert!(error.contains("in.zip") && error.contains("binary data"), "{error}");
    assert!(!site.path("jobs").exists());
}

#[test]
#[ignore = "ci: starts real processes"]
fn names_need_not_be_utf_8() {
    let site = Site::new();
    let name = OsStr::from_bytes(b"M\xfcnchen");
    let folder = site.path("in").join(name);
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join(name), "word\n").unwrap();
    assert_eq!(site.printed(&["count", "in", "in/*/*"]), b"word\t2\n");
    let output = OsStr::from_bytes(b"\xe4");
    let mut job = synod(&folder);
    job.env("SYNOD_JOBS", folder.join("jobs")).args(["job", "run", "--json", "--map", "cat"]);
    let ran = job.arg("-i").arg(name).arg("-o").arg(output).output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
    assert_eq!(fs::read(folder.join(output).join("mr-out-0")).unwrap(), b"word\n");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_resumed_job_gives_the_result_of_the_input_as_it_is_now() {
    let site = Site::new();
    fs::create_dir(site.path("in")).unwrap();
    site.write("in/a", "a1\n");
    site.write("in/b", "b1\n");
    site.write("in/c", "broken\n");
    site.program("map", "tee -a seen | awk '/broken/ { exit 1 } { print }'");
    let run = ["run", "--map", "./map", "--reduce", "cat", "-i", "in", "-o", "out"];
    site.refused(&[&run[..], &["--workers", "1", "--max-attempts", "1"]].concat());
    site.write("in/b", "b2\n");
    site.write("in/c", "c1\nc2\nc3\nc4\n");
    site.write("in/d", "d1\n");
    assert_eq!(site.done(&["resume"]), ["a1", "b2", "c1", "c2", "c3", "c4", "d1"]);
    let seen = fs::read_to_string(site.path("seen")).unwrap();
    assert_eq!(seen.matches("a1").count(), 1, "the unchanged file is not read again");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_line_that_may_be_misread_is_named_and_nothing_is_published() {
    let site = Site::new();
    let flags = ["--field", "2", "--separator", ",", "in"];
    let error = |text: &str, job: &[&str]| {
        site.write("in", text);
        site.refused(&[job, &flags, &["-o", "out"]].concat())
    };
    let (count, sort) = (&["count"][..], &["sort", "--numeric"][..]);
    for job in [count, sort] {
        site.write("in", "\"a\",1\r\n\nb, -2.5e3 ,\"c,d\"\n");
        site.printed(&[job, &flags].concat());
        assert!(error("a;1\nb;2\n", job).contains("/in: the line lacks that field"));
        assert!(error("\"a,b\",1\n", job).contains("inside quotes"));
    }
    for line in ["a,4-", "b,n/a", "c,25 000"] {
        assert!(error(&format!("d,1\n{line}\n"), sort).contains(line));
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_resumed_job_does_not_publish_an_output_that_has_lost_its_end() {
    let site = Site::new();
    site.write("a", "first\n");
    site.write("b", "second\n");
    let map = "if grep first || [ -e mended ]; then true; else exit 1; fi";
    site.refused(&["run", "--map", map, "-i", "a", "b", "-o", "out", "--workers", "1"]);

    // The scratch folder is beside the output. A power loss empties the files that were not synced.
    let find =
        ["-mindepth", "2", "-type", "f", "-size", "6c", "-exec", "truncate", "-s0", "{}", ";"];
    assert!(
        std::process::Command::new("find")
            .arg(site.path(""))
            .args(find)
            .status()
            .unwrap()
            .success()
    );
    site.write("mended", "");
    assert!(site.refused(&["resume"]).contains("has lost its end"));
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_folders_of_a_failed_job_are_closed_to_other_users() {
    let site = Site::new();
    site.write("in", "a\n");
    fs::create_dir(site.path("jobs")).unwrap();
    site.refused(&["run", "--map", "cat", "--reduce", "false", "-i", "in", "-o", "out"]);
    for folder in ["jobs/1", &site.working_folders()[0]] {
        assert_eq!(site.path(folder).metadata().unwrap().mode() & 0o777, 0o700, "{folder}");
    }
}
