//! Recordings that cannot be saved or were edited, and scripts that were saved on Windows.

use std::fs;
use std::os::unix::fs::symlink;

use synod_lab_tester::Verdict::{Passed, Violation};

use crate::lab::Lab;

const ECHO: &str = "test echo --seeds 1 --node-count 1 --time-limit 0.2 --bin python3";

#[test]
#[ignore = "ci: needs Python"]
fn a_failure_keeps_its_verdict_if_the_run_cannot_be_saved() {
    let Some(lab) = Lab::new() else { return };
    symlink(lab.path("absent/run.json"), lab.path("run.json")).unwrap();
    lab.expect(&format!("{ECHO} -- @variants.py WrongEcho"), Violation, &["was not saved"]);
    lab.expect_refusal(&format!("{ECHO} -- @ex01_echo.py"), "cannot write");
}

#[test]
#[ignore = "ci: needs Python"]
fn a_recording_is_replaced_as_a_whole_and_its_name_is_quoted() {
    let Some(lab) = Lab::new() else { return };
    fs::write(lab.path("earlier"), "earlier").unwrap();
    fs::hard_link(lab.path("earlier"), lab.path("it's.json")).unwrap();
    let test = format!("{ECHO} --record @it's.json -- @ex01_echo.py");
    lab.expect(&test, Passed, &["lab view '/", r"it'\''s.json'"]);
    assert_eq!(fs::read(lab.path("earlier")).unwrap(), b"earlier");
}

#[test]
#[ignore = "ci: needs Python"]
fn a_script_that_was_saved_on_windows_is_refused_with_the_remedy() {
    let Some(lab) = Lab::new() else { return };
    let script = fs::read_to_string(lab.path("ex01_echo.py")).unwrap();
    fs::write(lab.path("crlf.py"), script.replace('\n', "\r\n")).unwrap();
    fs::write(lab.path("bom.py"), format!("\u{feff}{script}")).unwrap();
    lab.expect_refusal("check 1 --bin @crlf.py", "save it with LF");
    lab.expect_refusal("check 1 --bin @bom.py", "without BOM");
    lab.expect_refusal("check 1 --bin @.", "is a folder");
}

#[test]
#[ignore = "ci: needs Python"]
fn output_and_recordings_may_have_a_byte_order_mark_and_crlf() {
    let Some(lab) = Lab::new() else { return };
    let test = "test g-set --node-count 1 --time-limit 0.01 --rate 0 --recovery 0.01 --bin python3";
    lab.expect(&format!("{test} -- @plain.py empty windows"), Passed, &[]);

    lab.expect(&format!("{ECHO} -- @ex01_echo.py"), Passed, &[]);
    fs::write(lab.path("edited.json"), format!("\u{feff}{}\r\n", lab.recording())).unwrap();
    lab.expect("replay @edited.json --bin python3 -- @ex01_echo.py", Passed, &["the same as"]);
}
