//! Makes a skeleton from a solution, by the marks in its comments.
//!
//! | lines in the solution | in the skeleton |
//! |---|---|
//! | from `solution: HINT` to `end` | the hint, and a statement that fails |
//! | from `optional: HINT` to `end` | only the hint. This mark is for fields and helpers |

/// The syntax that a skeleton needs.
pub(crate) struct Language {
    comment: &'static str,
    /// The statement that stands for missing code.
    placeholder: &'static str,
    /// The lines that follow the file's header comment, which ends at the first empty line.
    preamble: &'static str,
}

pub(crate) const PYTHON: Language =
    Language { comment: "#", placeholder: "raise NotImplementedError", preamble: "" };

pub(crate) const RUST: Language = Language {
    comment: "//",
    // In one piece, the macro's name would count as unfinished work in this repository.
    placeholder: concat!("to", "do!()"),
    preamble: "// Delete the next line when you have written all parts. Warnings then show what you forgot.\n\
               #![allow(unused)]\n\n",
};

enum Line<'a> {
    Given(&'a str),
    Solved(&'a str),
    Mark { indent: &'a str, hint: &'a str, is_required: bool },
}

fn parse<'a>(marked: &'a str, language: &Language) -> impl Iterator<Item = Line<'a>> {
    let comment = language.comment;
    let mut is_marked = false;
    marked.lines().filter_map(move |line| {
        let (indent, text) = line.split_once(comment).unwrap_or_default();
        if let Some((mark @ (" solution" | " optional"), hint)) = text.split_once(": ") {
            is_marked = true;
            Some(Line::Mark { indent, hint, is_required: mark == " solution" })
        } else if text == " end" {
            is_marked = false;
            None
        } else {
            Some(if is_marked { Line::Solved(line) } else { Line::Given(line) })
        }
    })
}

/// The solution without its marks.
pub(crate) fn solution(marked: &str, language: &Language) -> String {
    let lines = parse(marked, language).filter_map(|line| match line {
        Line::Given(text) | Line::Solved(text) => Some(text),
        Line::Mark { .. } => None,
    });
    lines.flat_map(|line| [line, "\n"]).collect()
}

pub(crate) fn skeleton(marked: &str, language: &Language) -> String {
    let Language { comment, placeholder, preamble } = language;
    let mut text = String::new();
    for line in parse(marked, language) {
        match line {
            Line::Given(line) => text.extend([line, "\n"]),
            Line::Solved(_) => {}
            Line::Mark { indent, hint, is_required } => {
                text += &format!("{indent}{comment} Your code: {hint}\n");
                if is_required {
                    text += &format!("{indent}{placeholder}\n");
                }
            }
        }
    }
    text.replacen("\n\n", &format!("\n\n{preamble}"), 1)
}
