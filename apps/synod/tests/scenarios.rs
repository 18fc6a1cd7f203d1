//! The scenarios in `examples/scenarios` do what they say, word by word. After a change that is meant,
//! `synod sim script FILE --rewrite` writes what happens now.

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

fn told(said: &[u8]) -> String {
    String::from_utf8_lossy(said).into_owned()
}

#[test]
fn every_scenario_is_told_as_it_is_written() {
    let files = fs::read_dir(scenarios()).expect("the folder of scenarios");
    let files: Vec<PathBuf> = files.map(|file| file.expect("a file").path()).collect();
    assert!(files.len() >= 5, "{files:?}");
    for file in files {
        let output = script(&file, &["--check"]);
        assert!(output.status.success(), "{}", told(&output.stderr));
        let played = script(&file, &[]);
        assert_eq!(told(&played.stdout), fs::read_to_string(&file).unwrap(), "{}", file.display());
    }
}

#[test]
fn a_scenario_that_says_something_else_is_shown_the_difference() {
    let folder = tempfile::tempdir().expect("a folder for tests");
    let file = folder.path().join("other.txt");
    let text = fs::read_to_string(scenarios().join("lost_write.txt")).unwrap();
    fs::write(&file, text.replace("n1 threw away 3@1", "n1 kept 3@1")).unwrap();
    let output = script(&file, &["--check"]);
    let said = told(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("other.txt:") && said.contains("\n- n1 kept 3@1 (coffee)"), "{said}");
    assert!(said.contains("\n+ n1 threw away 3@1 (coffee)"), "{said}");
}

/// Shows the violation that the rule of figure 8 prevents.
#[test]
fn without_its_rule_a_scenario_breaks_and_says_where() {
    let output = script(&scenarios().join("figure_8.txt"), &["--without", "own_term_commit"]);
    let (story, why) = (told(&output.stdout), told(&output.stderr));
    assert_eq!(output.status.code(), Some(9), "{why}");
    assert!(story.contains("n1 committed"), "{story}");
    assert!(why.contains("figure_8.txt:") && why.contains("expected commit=0"), "{why}");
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
        let said = told(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains(why), "{said}");
    }
}

/// A simulated run is narrated like a scenario, and narration does not change the run.
#[test]
fn a_simulated_run_is_told_as_a_story() {
    let run = |engine: &str, options: &[&str]| {
        let mut synod = Command::new(env!("CARGO_BIN_EXE_synod"));
        let run = ["sim", "run", engine, "--seed", "7", "--events", "5000"];
        told(&synod.args(run).args(options).output().expect("synod runs").stdout)
    };
    for engine in ["raft", "paxos", "zab"] {
        let (story, plain) = (run(engine, &["--narrate"]), run(engine, &[]));
        let (story, report) = story.split_at(story.find("seed 7:").expect("a report"));
        assert_eq!(report, plain);
        assert!(
            story.lines().count() > 10 && story.contains(", a majority, and led ")
                || engine == "zab"
        );
        assert!(engine != "zab" || story.contains("a quorum, and began to broadcast"), "{story}");
    }
}
