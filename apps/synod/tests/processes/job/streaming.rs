//! Jobs of `hadoop jar` write the files that Hadoop writes.
//!
//! `streaming.json` has input files, command lines, and the output folder that Hadoop gave for each:
//! Hadoop Streaming 2.6.5 on the local runner of Hadoop 3.3.4. An output of `null` means that the job
//! failed. Compressed files are stored decompressed. The cases marked `manual` follow the examples in
//! Hadoop Streaming's manual.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use serde_json::Value;

use super::Site;
use crate::cluster::{Ran, run, synod_of};

fn site() -> Site {
    let site = Site::new();
    site.printed(&["hadoop", "home", "home"]);
    site
}

fn call<'a>(site: &Site, program: &str, words: impl IntoIterator<Item = &'a str>) -> Ran {
    let mut command = synod_of(&site.path("home/bin").join(program), &site.path(""));
    run(command.env("SYNOD_JOBS", site.path("jobs")).env_remove("HADOOP_CONF_DIR").args(words))
}

fn streaming(site: &Site, flags: &str) -> Ran {
    call(site, "mapred", ["streaming"].into_iter().chain(flags.split(' ')))
}

fn check_cases(is_manual: bool) {
    let data: Value = serde_json::from_str(include_str!("streaming.json")).unwrap();
    let site = site();
    for (name, text) in data["files"].as_object().unwrap() {
        fs::create_dir_all(site.path(name).parent().unwrap()).unwrap();
        site.write(name, text.as_str().unwrap());
    }
    let jar = data["jar"].as_str().unwrap();
    let byte = |at| u8::from_str_radix(&jar[at..at + 2], 16).unwrap();
    fs::create_dir(site.path("packed")).unwrap();
    let jar: Vec<_> = (0..jar.len()).step_by(2).map(byte).collect();
    fs::write(site.path("packed/bundle.jar"), jar).unwrap();
    let tar = ["czf", "packed/bundle.tgz", "-C", "bundle", "."];
    assert_eq!(run(Command::new("tar").args(tar).current_dir(site.path(""))).code, Some(0));

    let mut wrong = Vec::new();
    let cases = data["cases"].as_array().unwrap().iter().enumerate();
    for (number, case) in cases.filter(|(_, case)| case["manual"] == is_manual) {
        let output = format!("results/{number}");
        let flags = case["args"].as_array().unwrap().iter().map(|word| word.as_str().unwrap());
        let words = ["jar", "hadoop-streaming.jar"].into_iter().chain(flags);
        let ran = call(&site, "hadoop", words.chain(["-output", &output]));
        let files = (ran.code == Some(0)).then(|| read_folder(&site, &output));
        if serde_json::to_value(&files).unwrap() != case["output"] {
            wrong.push(format!("{case}\ngave {files:?}\n{}", ran.err));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn read_folder(site: &Site, folder: &str) -> BTreeMap<String, String> {
    let read = |entry: std::io::Result<fs::DirEntry>| {
        let (name, path) = entry.map(|entry| (entry.file_name(), entry.path())).unwrap();
        let text = match path.extension() {
            None => fs::read_to_string(path).unwrap(),
            Some(_) => {
                assert!(fs::read_to_string(&path).is_err(), "{path:?} is not compressed");
                call(site, "hadoop", ["fs", "-text", path.to_str().unwrap()]).out
            }
        };
        (name.into_string().unwrap(), text)
    };
    fs::read_dir(site.path(folder)).unwrap().map(read).collect()
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_examples_of_the_manual_give_hadoops_files() {
    check_cases(true);
}

#[test]
#[ignore = "ci: starts real processes"]
fn hashes_splits_formats_and_library_classes_give_hadoops_files() {
    check_cases(false);
}

#[test]
#[ignore = "ci: starts real processes"]
fn counters_may_be_negative_and_the_status_is_logged() {
    let site = site();
    site.write("a", "5\n-1\n");
    site.write("b", "-9\n");
    let script = "sed 's/^/reporter:counter:g,sum,/' >&2; echo reporter:status:half way >&2";
    site.program("map", script);
    let ran = streaming(&site, "-input a b -output out -mapper ./map");
    assert!(ran.err.contains("Counters: 1\n\tg\n\t\tsum=-5\n"), "{ran:?}");
    assert!(String::from_utf8(site.printed(&["logs"])).unwrap().contains("status:half way"));
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_failed_job_is_resumed_with_the_files_that_were_prepared_for_it() {
    let site = site();
    site.write("in", "a\n");
    site.write("map", "#!/bin/sh\ncat - \"$1\"\n");
    let mapper = format!("map {}", site.path("later").display());
    let flags = ["streaming", "-input", "in", "-output", "out", "-file", "map", "-mapper", &mapper];
    let ran = call(&site, "mapred", flags);
    assert!(ran.err.contains("later") && !ran.err.contains("at this record"), "{ran:?}");
    site.write("later", "b\n");
    assert_eq!(site.done(&["resume"]), ["a\t", "b\t"]);
    assert!(site.path("out/_SUCCESS").exists());
}

#[test]
#[ignore = "ci: starts real processes"]
fn what_needs_java_or_another_system_is_refused_by_name() {
    let site = site();
    site.write("in", "a\n");
    let compress = "-D mapred.output.compress=true -D mapred.output.compression.codec";
    for (flags, name) in [
        ("-libjars a.jar", "-libjars"),
        ("-frobnicate", "-frobnicate"),
        ("-reducer com.example.Mine", "com.example.Mine"),
        ("-inputformat SequenceFileInputFormat", "SequenceFileInputFormat"),
        ("-inputreader StreamXmlRecord,begin=a,end=b,slowmatch=true", "slowmatch"),
        (&format!("{compress}=SnappyCodec"), "SnappyCodec"),
        ("-D mapred.output.value.groupfn.class=Mine", "mapred.output.value.groupfn.class"),
        ("-input s3a://bucket/in", "s3a"),
        ("-archives in", "not a valid zip, jar or tar archive"),
    ] {
        let ran = streaming(&site, &format!("{flags} -input in -output out -mapper cat"));
        assert!(ran.code == Some(2) && ran.err.contains(name), "{ran:?}");
    }
    for (words, name) in [("jar mine.jar", "mine.jar"), ("fs -setrep 1 in", "-setrep")] {
        let ran = call(&site, "hadoop", words.split(' '));
        assert!(ran.code == Some(2) && ran.err.contains(name), "{ran:?}");
    }
    assert!(!site.path("jobs").exists() && !site.path("out").exists());
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_number_of_skipped_records_is_reported_at_the_end() {
    let site = Site::new();
    site.write("in", "a\nbad\nb\n");
    let map = "awk '/bad/ { exit 1 } { print }'";
    let ran = Ran::of(site.run(&["run", "--map", map, "-i", "in", "--skip-bad-records", "1"]));
    assert!(ran.out == "a\nb\n" && ran.err.contains("records left out: 1"), "{ran:?}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_empty_output_of_a_job_is_an_input() {
    let site = Site::new();
    site.write("in", "");
    site.printed(&["grep", "a", "in", "-o", "first"]);
    assert_eq!(site.printed(&["count", "first"]), b"");
    assert_eq!(site.printed(&["run", "--map", "cat", "--reduce", "cat", "-i", "first"]), b"");
}

#[test]
#[ignore = "ci: starts real processes"]
fn every_codec_that_is_written_is_read() {
    let site = site();
    site.write("in", "b\na\n");
    for codec in ["DefaultCodec", "GzipCodec", "BZip2Codec"] {
        let compress =
            format!("-D mapred.output.compress=true -D mapred.output.compression.codec={codec}");
        let first = streaming(&site, &format!("{compress} -input in -output {codec} -mapper cat"));
        let next = streaming(&site, &format!("-input {codec} -output {codec}.next -mapper cat"));
        assert_eq!([first.code, next.code], [Some(0); 2], "{first:?} {next:?}");
        assert_eq!(site.output(&format!("{codec}.next")), ["a\t", "b\t"]);
        let text = call(&site, "hadoop", ["fs", "-text", &format!("{codec}/part*")]);
        assert_eq!(text.out, "a\t\nb\t\n");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_settings_for_subfolders_are_obeyed() {
    let site = site();
    fs::create_dir_all(site.path("in/below")).unwrap();
    site.write("in/a", "a\n");
    site.write("in/below/b", "b\n");
    let with = |setting: &str| {
        let flags = "-input in -output out -mapper cat";
        streaming(&site, &format!("-D mapreduce.input.fileinputformat.input.dir.{setting} {flags}"))
    };
    let refused = with("recursive=false");
    assert!(refused.code == Some(2) && refused.err.contains("below is a folder"), "{refused:?}");
    for (setting, lines) in [("recursive=true", 2), ("nonrecursive.ignore.subdirs=true", 1)] {
        assert_eq!(with(setting).code, Some(0));
        assert_eq!(site.output("out").len(), lines);
        fs::remove_dir_all(site.path("out")).unwrap();
    }
}
