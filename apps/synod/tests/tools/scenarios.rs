//! Checks that the scenarios in `examples/scenarios` produce exactly their recorded output. After
//! an intended change, `synod sim script FILE --rewrite` records the new output.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn scenarios() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/scenarios")
}

fn script(file: &Path, options: &[&str]) -> Output {
    let mut synod = Command::new(env!("CARGO_BIN_EXE_synod"));
    synod.args(["sim", "script"]).arg(file).args(options).output().expect("synod runs")
}

fn text_of(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn every_scenario_prints_its_expected_output() {
    let files = fs::read_dir(scenarios()).expect("the folder of scenarios");
    let files: Vec<PathBuf> = files.map(|file| file.expect("a file").path()).collect();
    assert!(files.len() >= 5, "{files:?}");
    for file in files {
        let output = script(&file, &["--check"]);
        assert!(output.status.success(), "{}", text_of(&output.stderr));
        let played = script(&file, &[]);
        assert_eq!(
            text_of(&played.stdout),
            fs::read_to_string(&file).unwrap(),
            "{}",
            file.display()
        );
    }
}

#[test]
fn a_scenario_with_other_output_shows_the_difference() {
    let folder = tempfile::tempdir().expect("a folder for tests");
    let file = folder.path().join("other.txt");
    let text = fs::read_to_string(scenarios().join("lost_write.txt")).unwrap();
    fs::write(&file, text.replace("n1 discarded 3@1", "n1 kept 3@1")).unwrap();
    let output = script(&file, &["--check"]);
    let stderr = text_of(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(
        stderr.contains("other.txt:") && stderr.contains("\n- n1 kept 3@1 (coffee)"),
        "{stderr}"
    );
    assert!(stderr.contains("\n+ n1 discarded 3@1 (coffee)"), "{stderr}");
}

/// Shows the violation that the rule of figure 8 prevents.
#[test]
fn a_scenario_without_its_rule_reports_the_violation() {
    let output = script(&scenarios().join("figure_8.txt"), &["--without", "own_term_commit"]);
    let (narrative, why) = (text_of(&output.stdout), text_of(&output.stderr));
    assert_eq!(output.status.code(), Some(9), "{why}");
    assert!(narrative.contains("n1 committed"), "{narrative}");
    assert!(
        why.contains("figure_8.txt:") && why.contains("Leader Completeness is violated"),
        "{why}"
    );
}

#[test]
fn a_scenario_that_makes_no_sense_is_refused_with_file_and_line() {
    let folder = tempfile::tempdir().expect("a folder for tests");
    let file = folder.path().join("odd.txt");
    for (text, why) in [
        ("nodes 3\njump n1\n", "odd.txt:2: there is no command \"jump\""),
        ("engine smoke\n", "there is no engine \"smoke\""),
    ] {
        fs::write(&file, text).unwrap();
        let output = script(&file, &[]);
        let stderr = text_of(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(stderr.contains(why), "{stderr}");
    }
}

/// A simulated run is narrated like a scenario, and narration does not change the run.
#[test]
fn a_simulated_run_is_narrated() {
    let run = |engine: &str, options: &[&str]| {
        let mut synod = Command::new(env!("CARGO_BIN_EXE_synod"));
        let run = ["sim", "run", engine, "--seed", "7", "--events", "5000"];
        text_of(&synod.args(run).args(options).output().expect("synod runs").stdout)
    };
    for engine in ["raft", "paxos", "zab"] {
        let (narrative, plain) = (run(engine, &["--narrate"]), run(engine, &[]));
        let (narrative, report) = narrative.split_at(narrative.find("seed 7:").expect("a report"));
        assert_eq!(report, plain);
        assert!(
            narrative.lines().count() > 10 && narrative.contains("became leader of ")
                || engine == "zab"
        );
        assert!(engine != "zab" || narrative.contains("began to accept writes"), "{narrative}");
    }
}
