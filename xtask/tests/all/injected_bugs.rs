//! The table that names a test for each injected bug must match the sources.

use std::fs;

/// The parts of a cell that are in backticks.
fn names(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

#[test]
fn each_named_test_exists_in_a_file_that_names_its_rules() {
    let folder = xtask::root().join("benches/evidence");
    let table = fs::read_to_string(folder.join("injected-bugs.md")).unwrap();
    let rows: Vec<_> = table.lines().filter(|line| line.starts_with("| `")).collect();
    assert!(!rows.is_empty());

    for row in rows {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let ["", _subjects, rules, link, ""] = cells[..] else { panic!("not three cells: {row}") };
        let test = names(link).next().expect(row);
        let (_, path) = link.trim_end_matches(')').split_once("](").expect(row);
        let source = fs::read_to_string(folder.join(path)).expect(path);

        let (before, _) = source
            .split_once(&format!("\nfn {test}()"))
            .unwrap_or_else(|| panic!("{path} has no function {test}"));
        let mut attributes = before.lines().rev().take_while(|line| line.starts_with("#["));
        assert!(attributes.any(|line| line == "#[test]"), "{test} in {path} is no test");
        for rule in names(rules) {
            assert!(source.contains(&format!("\"{rule}\"")), "{path} does not disable {rule}");
        }
    }
}
