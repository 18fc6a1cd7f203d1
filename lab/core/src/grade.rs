//! Grades the links with which students answer exercises, by replaying them.

use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde_json::Value;
use synod_sim::Verdict;

use crate::command::split;
use crate::lab::Lab;

/// The result of one link.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct Grade {
    /// The exercise that the link opens, if it names one.
    pub exercise: Option<String>,
    /// The reason why the link is no solution. `None` if it is one.
    pub problem: Option<String>,
}

impl Lab {
    /// Grades each link in `text`. A link is an address of the page with any host, or a line of
    /// commands that begins with `open`. Other text is skipped. No address is contacted.
    pub fn grade(&mut self, text: &str) -> Vec<Grade> {
        text.lines().flat_map(links).map(|commands| self.grade_link(&commands)).collect()
    }

    fn grade_link(&mut self, commands: &str) -> Grade {
        // The state is that of the last `open`, so an earlier one must not name the exercise.
        let opening = split(commands).filter(|(name, _)| *name == "open").last();
        let words = opening.map(|(_, words)| words).unwrap_or_default();
        let exercise = words.iter().find_map(|word| word.strip_prefix("exercise="));
        let Some(exercise) = exercise else {
            return Grade { exercise: None, problem: Some("the link opens no exercise".into()) };
        };

        // One student's link must not end the grading of the others, nor affect it.
        self.session = None;
        let problem = match Verdict::guard(|| self.execute(commands)) {
            Ok(Ok(state)) => missing(&state),
            Ok(Err(error)) => Some(format!("the link does not open: {error}")),
            Err(panic) => Some(format!("the link does not open: the simulation {panic}")),
        };
        Grade { exercise: Some(exercise.into()), problem }
    }
}

/// The commands of each link in a line.
fn links(line: &str) -> Vec<String> {
    let line = line.trim();
    if line.starts_with("open ") {
        return vec![line.into()];
    }
    // Mail systems wrap an address into one of their own, and encode it a second time.
    if line.contains("%23open") && !line.contains("#open") {
        return links(&percent_decode_str(line).decode_utf8_lossy());
    }
    let fragments = line.match_indices("#open").map(|(start, _)| {
        // Addresses are often pasted into Markdown, HTML or a sentence.
        let is_end = |c: char| c.is_whitespace() || "\"<>]`,&。，、；！？）】」》".contains(c);
        let fragment = line[start + 1..].split(is_end).next().unwrap_or_default();
        fragment.trim_end_matches([')', '.', '\'']).trim_end_matches("**").replace('+', " ")
    });
    fragments.map(|fragment| percent_decode_str(&fragment).decode_utf8_lossy().into()).collect()
}

/// The first check of the open exercise that does not hold. `None` if the exercise is solved.
pub(crate) fn missing(state: &Value) -> Option<String> {
    if state["exercise"]["solved"] == true {
        return None;
    }
    let mut checks = state["exercise"]["checks"].as_array().into_iter().flatten();
    let failed = checks.find(|check| check["holds"] != true);
    let text = failed.and_then(|check| check["text"].as_str()).unwrap_or("An exercise is open");
    Some(format!("at step {}, this is not true: {text}", state["step"]))
}
