//! A teacher's files: the export of the site, and the grading of a directory.

use std::fs;
use std::path::Path;

use synod_lab::Course;
use synod_lab_systems::all;

use crate::site;
use crate::teach::{Error, grade, read_course};

const SOLVED: &str = "http://lab.example/#open+raft+exercise=third-term;+fire+n2+election;+settle;+fire+n3+election;+settle";

fn example() -> Course {
    read_course(Path::new("examples/course.txt"), &all()).unwrap()
}

#[test]
fn a_site_has_the_page_the_module_and_the_course_without_answers() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("public/lab");
    let read = |name| fs::read_to_string(path.join(name)).unwrap();
    site::write(&path, b"first", Some(&example())).unwrap();
    assert!(read("index.html").contains("<html data-module=\"lab.wasm\""));
    assert!(read("console/dom.js").contains("export function"));
    assert!(!read("course.txt").contains("answer"));

    site::write(&path, b"second", None).unwrap();
    assert_eq!(read("lab.wasm"), "second");
    assert!(read("course.txt").contains("exercise third-term"), "the earlier course stays");
}

#[test]
fn an_export_that_is_refused_writes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("index.html"), "mine").unwrap();
    assert!(matches!(site::write(directory.path(), b"module", None), Err(Error::InUse(_))));
    let error = site::write(&directory.path().join("new"), b"", None).unwrap_err();
    assert!(error.to_string().contains("cargo xtask lab-site DIR"), "{error}");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn a_class_is_graded_whatever_its_files_hold() {
    let directory = tempfile::tempdir().unwrap();
    let class = directory.path();
    let utf16: Vec<u8> =
        format!("\u{feff}{SOLVED}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::create_dir_all(class.join("ada/week 1")).unwrap();
    for (name, contents) in [
        ("ada/week 1/links.md", format!("open raft exercise=third-term\n{SOLVED}").as_bytes()),
        ("bo.txt", b"open raft exercise=third-term; crash n1"),
        ("cy.pdf", &[0xff, 0, 0x80]),
        ("di.txt", &utf16),
        (".DS_Store", b""),
    ] {
        fs::write(class.join(name), contents).unwrap();
    }

    let grades = grade(class, &all(), &example(), &[]).unwrap();
    let report = "ada: 1 of 1\nbo.txt: 0 of 1\n  third-term: the link does not open: the exercise \
        third-term does not allow `crash`\ncy.pdf: 0 of 1\n  third-term: no link in plain text\n\
        di.txt: 1 of 1\n";
    assert_eq!(grades.to_string(), report);
    assert!(!grades.all_are_solved());
    assert!(grade(&class.join("di.txt"), &all(), &example(), &[]).unwrap().all_are_solved());

    // Without the course, no link names a known exercise. That must not pass as "all solved".
    assert!(matches!(grade(class, &all(), &Course::default(), &[]), Err(Error::Empty(_))));
    assert!(matches!(grade(class, &all(), &example(), &["x".into()]), Err(Error::NoExercise(_))));
}
