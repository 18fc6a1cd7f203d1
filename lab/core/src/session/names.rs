//! Translates the names that the page shows into those of the commands.
//!
//! Only the positions of nodes, timers, kinds and fields are translated, so that a value such as
//! `master` is written as it is. Links always hold the commands' own names.

use super::Session;
use crate::words::node;

impl Session {
    /// The arguments of the command `name`, with labels and the paper's names replaced.
    pub(super) fn in_own_words(&self, name: &str, words: &[&str]) -> Vec<String> {
        let spec = self.setup.spec();
        let mut words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        match name {
            "crash" | "restart" | "pause" | "resume" | "hold" | "sync" | "release"
            | "partition" | "isolate" | "chain" | "star" | "settle" => {
                for position in 0..words.len() {
                    self.name_node(&mut words, position);
                }
            }
            "fire" | "tick" => {
                self.name_node(&mut words, 0);
                if words.len() > 1 {
                    let timer = words.split_off(1).concat();
                    words.push(spec.textbook.timer_named(&timer).into());
                }
            }
            "deliver" | "drop" | "duplicate" | "delay" | "cut" | "reconnect" => {
                if let Some((from, to)) = words.first().and_then(|link| link.split_once("->")) {
                    let end = |word: &str| self.node_labelled(word).unwrap_or_else(|| word.into());
                    words[0] = format!("{}->{}", end(from), end(to));
                }
                if let Some(kind) = words.get_mut(1) {
                    *kind = spec.textbook.message_named(kind).into();
                }
            }
            "expect" => self.name_condition(&mut words, 0),
            "run" if words.first().is_some_and(|word| word == "until") => {
                self.name_condition(&mut words, 1);
            }
            _ if spec.actions.iter().any(|action| action.name == name && action.is_on_node) => {
                self.name_node(&mut words, 0);
            }
            _ => {}
        }
        words
    }

    fn name_condition(&self, words: &mut Vec<String>, first: usize) {
        // After `n1`, `any` or `all`, a word such as `master` is a role. So is the last word.
        let is_plain = |word: &String| node(word).is_ok() || word == "any" || word == "all";
        if !words.get(first).is_some_and(is_plain) {
            let mut position = first;
            while position + 1 < words.len() && self.name_node(words, position) {
                position += 1;
            }
        }

        for fact in &mut words[first..] {
            let Some(end) = fact.find(['=', '!', '<', '>']) else { continue };
            let textbook = self.setup.spec().textbook;
            let path: Vec<_> = fact[..end].split('.').map(|it| textbook.field_named(it)).collect();
            *fact = path.join(".") + &fact[end..];
        }
    }

    /// Replaces the label that begins at `position` with its node. Returns whether there was one.
    fn name_node(&self, words: &mut Vec<String>, position: usize) -> bool {
        // A label may have two words, as "server 1" has.
        for length in [2, 1] {
            let label = words.get(position..position + length);
            let label = label.filter(|label| node(&label[0]).is_err());
            if let Some(name) = label.and_then(|label| self.node_labelled(&label.concat())) {
                words.splice(position..position + length, [name]);
                return true;
            }
        }
        false
    }

    /// The only node that has this label without its spaces, or these initials on its disc.
    fn node_labelled(&self, word: &str) -> Option<String> {
        let mut matching = self.cluster.nodes().into_iter().filter(|id| {
            let label = self.cluster.label(*id);
            let initial = |part: &str| match part.parse::<u64>() {
                Ok(_) => part.to_owned(),
                Err(_) => part.chars().take(1).collect(),
            };
            let initials: String = label.split(' ').map(initial).collect();
            label.replace(' ', "").eq_ignore_ascii_case(word)
                || label.len() > 3 && initials.eq_ignore_ascii_case(word)
        });
        let only = matching.next()?;
        matching.next().is_none().then(|| only.to_string())
    }
}
