//! Checks for markers of unfinished work and for machine-specific paths.

use crate::{Finding, Repository};

const ENDINGS: &[&str] = &[".rs", ".md", ".toml", ".txt", ".ci/run", ".ci/mutants"];

/// Markers of unfinished work, split in halves so that this file does not match.
const UNFINISHED: &[(&str, &str)] = &[
    ("TO", "DO"),
    ("FIX", "ME"),
    ("XX", "X"),
    ("HA", "CK"),
    ("to", "do!"),
    ("unimple", "mented!"),
];

/// Prefixes of machine-specific paths, also split in halves.
const MACHINE: &[(&str, &str)] =
    &[("/ho", "me/"), ("/ro", "ot/"), ("/Us", "ers/"), ("/wo", "rk/"), ("C:", "\\")];

/// Reports each line that has such a word.
pub fn check(repository: &Repository) -> Vec<Finding> {
    let texts = ENDINGS.iter().flat_map(|ending| repository.ending_in(ending));
    texts.flat_map(|(path, text)| check_text(path, text)).collect()
}

fn check_text(path: &str, text: &str) -> Vec<Finding> {
    let whole = |halves: &(&str, &str)| format!("{}{}", halves.0, halves.1);
    let mut findings = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        for word in UNFINISHED.iter().map(whole).filter(|word| has_word(line, word)) {
            let what = format!("`{word}`: finish it, or write down what is missing and where");
            findings.push(Finding::at(path, number, what));
        }
        for place in MACHINE.iter().map(whole).filter(|place| starts_word(line, place)) {
            let what = format!("`{place}` is a path of one machine");
            findings.push(Finding::at(path, number, what));
        }
    }
    findings
}

fn has_word(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(start, _)| {
        let joined = |letter: char| letter.is_alphanumeric() || letter == '_';
        !line[..start].ends_with(joined)
            && (word.ends_with('!') || !line[start + word.len()..].starts_with(joined))
    })
}

fn starts_word(line: &str, place: &str) -> bool {
    line.match_indices(place).any(|(start, _)| {
        !line[..start]
            .ends_with(|letter: char| letter.is_alphanumeric() || ".-_>/}".contains(letter))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mark_of_unfinished_business_is_caught() {
        for (left, right) in UNFINISHED {
            assert_eq!(check_text("a.rs", &format!("// {left}{right}: later\n")).len(), 1);
            assert_eq!(check_text("a.rs", &format!("// A{left}{right}: later\n")), []);
        }
        assert_eq!(check_text("a.rs", "// the todo list\n"), []);
    }

    #[test]
    fn each_path_of_one_machine_is_caught() {
        for (left, right) in MACHINE {
            assert_eq!(check_text("a.md", &format!("see {left}{right}synod\n")).len(), 1);
        }
        assert_eq!(check_text("a.md", "see net/work/home/a and https://a/home/\n"), []);
    }

    #[test]
    fn the_line_is_reported() {
        let text = format!("one\n{}{}\n", "TO", "DO");
        assert!(check_text("a.rs", &text)[0].to_string().starts_with("a.rs:2:"));
    }
}
