//! Commands of a text protocol, drawn from templates.

use std::collections::BTreeMap;

use crate::Extremes;

/// Templates and rules, one to a line. `#` starts a line of comment.
///
/// A rule `NAME = usual values ! extreme values` lists alternatives. Any other line is a template
/// of words. A word `a|b` is one of its parts, `word?` is optional, and `word...` is repeated.
/// Within a word or an alternative, `&` separates arguments, `<NAME>` is a value of that rule, `''`
/// is nothing, and `<TEXT>` is a drawn text.
#[derive(Debug)]
pub struct Grammar {
    /// The usual and the extreme alternatives of each rule.
    rules: BTreeMap<&'static str, [Vec<&'static str>; 2]>,
    templates: Vec<&'static str>,
}

impl Grammar {
    pub fn new(text: &'static str) -> Self {
        let mut grammar = Self { rules: BTreeMap::new(), templates: Vec::new() };
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let Some((name, values)) = line.split_once(" = ") else {
                grammar.templates.push(line);
                continue;
            };
            let (usual, extreme) = values.split_once(" ! ").unwrap_or((values, values));
            let [usuals, extremes] = grammar.rules.entry(name).or_default();
            usuals.extend(usual.split(' '));
            extremes.extend(extreme.split(' '));
        }
        grammar
    }

    pub fn templates(&self) -> &[&'static str] {
        &self.templates
    }

    /// Draws the arguments of one command.
    pub fn expand(&self, template: &str, extremes: &mut Extremes) -> Vec<String> {
        let mut arguments = Vec::new();
        for word in template.split(' ') {
            let (word, count) = match (word.strip_suffix('?'), word.strip_suffix("...")) {
                (Some(word), _) => (word, u64::from(extremes.one_in(3))),
                (_, Some(word)) => (word, 1 + extremes.below(3)),
                (None, None) => (word, 1),
            };
            for _ in 0..count {
                let part = extremes.pick(&Vec::from_iter(word.split('|')));
                let text = self.substitute(part, extremes);
                arguments.extend(text.split('&').map(|argument| argument.replace("''", "")));
            }
        }
        arguments
    }

    fn substitute(&self, text: &str, extremes: &mut Extremes) -> String {
        let Some((before, rest)) = text.split_once('<') else { return text.to_owned() };
        let (name, after) = rest.split_once('>').unwrap_or((rest, ""));
        let value = match self.rules.get(name) {
            Some(alternatives) => {
                let alternatives = &alternatives[usize::from(extremes.is_extreme())];
                self.substitute(extremes.pick(alternatives), extremes)
            }
            None if name == "TEXT" => extremes.text(),
            None => panic!("the grammar has no rule {name}"),
        };
        format!("{before}{value}{}", self.substitute(after, extremes))
    }
}
