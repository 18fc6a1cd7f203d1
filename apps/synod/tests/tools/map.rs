//! The README's map of the systems: its commands, scenarios and links.

use std::path::{Path, PathBuf};
use std::process::Command;

use synod_lab::Lab;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns what is wrong with a row of the map.
fn defects(row: &str) -> Vec<String> {
    let cells: Vec<_> = row.split('|').map(str::trim).collect();
    let ["", _name, command, scenarios, _source, ""] = cells[..] else { panic!("{row}") };
    let mut defects = Vec::new();

    if let Some(words) = command.strip_prefix("`synod ") {
        // `--help` comes last, so all other words are checked, and nothing runs. Capitals are placeholders.
        let words = words.trim_end_matches('`').split(' ');
        let words = words.take_while(|word| !word.starts_with(char::is_uppercase));
        let ran = Command::new(env!("CARGO_BIN_EXE_synod")).args(words).arg("--help").output();
        defects.extend((!ran.unwrap().status.success()).then(|| command.to_owned()));
    }
    for entry in scenarios.split("; ").filter_map(|entry| entry.strip_prefix('`')) {
        let open = format!("open {}", entry.replace("` ", " scenario="));
        defects.extend(Lab::new(synod_lab_systems::all()).execute(&open).err().map(|_| open));
    }
    for link in row.split("](").skip(1) {
        let file = link.split([')', '#']).next().unwrap();
        defects.extend((!root().join(file).is_file()).then(|| file.to_owned()));
    }
    defects
}

#[test]
fn every_row_of_the_map_works_and_every_system_of_the_lab_has_one() {
    let readme = std::fs::read_to_string(root().join("README.md")).unwrap();
    let map = readme.split("\n## ").find(|part| part.starts_with("The classic systems")).unwrap();
    for row in map.lines().filter(|line| line.starts_with("| [")) {
        assert_eq!(defects(row), [""; 0], "{row}");
    }
    for system in synod_lab_systems::all() {
        assert!(map.contains(&format!(" `{}` ", system.name)), "the map lacks {}", system.name);
    }
}

#[test]
fn a_wrong_command_scenario_or_link_is_found() {
    let row = "| [A](a.md#b) | `synod elect --algorithm king` | `raft` figure-9 | [c](README.md) |";
    let expected = ["`synod elect --algorithm king`", "open raft scenario=figure-9", "a.md"];
    assert_eq!(defects(row), expected);
}
