//! Looks guesses up in `guesses.txt`, whose first lines describe its format.

use std::ops::Range;

use super::line::Line;

const TABLE: &str = include_str!("guesses.txt");

#[derive(Clone, Copy, Debug)]
pub(super) enum Advice {
    /// The command that does what the guess means, without the program's name.
    Command(&'static str),
    Text(&'static str),
}

#[derive(Debug)]
pub(super) struct Row {
    pub(super) paths: Vec<&'static str>,
    pub(super) guesses: Vec<&'static str>,
    pub(super) advice: Advice,
}

pub(super) fn rows() -> impl Iterator<Item = Row> {
    TABLE.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let [paths, guesses, advice] = Vec::from_iter(line.splitn(3, " | "))[..] else {
            unreachable!("a test reads every row: {line}");
        };
        Row {
            paths: paths.split(", ").collect(),
            guesses: guesses.split(", ").collect(),
            advice: advice.strip_prefix("= ").map_or(Advice::Text(advice), Advice::Command),
        }
    })
}

/// The advice for the unknown word or an earlier argument, and the positions of the guessed words.
pub(super) fn for_words(line: &Line<'_>) -> Option<(Advice, Range<usize>)> {
    // The parser takes `save` in `backup save FILE` for the file, and refuses the next word.
    let earlier = line.loose.iter().copied().filter(|at| !line.words[*at].starts_with('-'));
    let starts = Vec::from_iter(earlier.chain([line.end]));
    let find = |guess: &str| {
        let length = guess.split(' ').count();
        starts.iter().map(|start| *start..start + length).find(|range| {
            let typed = line.words.get(range.clone()).unwrap_or_default().join(" ");
            typed.trim_start_matches('-').eq_ignore_ascii_case(guess)
        })
    };

    let path = line.path();
    let mut rows = rows().filter(|row| row.paths.contains(&path.as_str()));
    rows.find_map(|row| Some((row.advice, row.guesses.iter().copied().find_map(find)?)))
}

/// The advice for a kind of mistake, such as `<missing>`.
pub(super) fn for_case(line: &Line<'_>, case: &str) -> Option<String> {
    let path = line.path();
    let row = rows().find(|row| row.paths.contains(&path.as_str()) && row.guesses.contains(&case));
    match row?.advice {
        Advice::Text(text) => Some(text.to_owned()),
        Advice::Command(command) => Some(format!("the command is `synod {command}`")),
    }
}

/// The advice for a flag. `name` has no dashes.
pub(super) fn for_flag(line: &Line<'_>, name: &str) -> Option<&'static str> {
    let (path, guess) = (line.path() + " ", format!("-{name}"));
    let is_above = |outer: &&str| *outer == "*" || path.starts_with(&format!("{outer} "));
    let rows = rows().filter(|row| row.paths.iter().any(is_above));
    rows.filter(|row| row.guesses.contains(&guess.as_str())).find_map(|row| match row.advice {
        Advice::Text(text)
            if named_flags(text).all(|name| line.flags().any(|flag| flag == name)) =>
        {
            Some(text)
        }
        Advice::Text(_) | Advice::Command(_) => None,
    })
}

/// The parts of a text that stand in backticks.
pub(super) fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The flags that a text names without a command, and without their dashes.
pub(super) fn named_flags(text: &str) -> impl Iterator<Item = &str> {
    let flags = code_spans(text).filter_map(|span| span.strip_prefix("--")?.split(' ').next());
    flags.filter(|name| !name.is_empty())
}
