//! The link of a session: the commands that reproduce its timeline and its position.

use super::Session;
use crate::moves::Move;
use crate::words::spell_time;

impl Session {
    pub(crate) fn link(&self) -> String {
        let mut commands = vec![self.opening.clone()];
        let (provided, own) = (self.provided, &self.steps[self.provided..]);
        if self.has_left || provided > 0 && !own.is_empty() {
            commands.push(format!("goto {provided}"));
        }
        if self.has_left {
            commands.push("leave".into());
        }
        let is_due = |step: &super::Step| step.performed == Move::Due;
        for run in own.chunk_by(|a, b| is_due(a) && is_due(b) && !b.sets_clock) {
            if run[0].sets_clock {
                commands.push(format!("clock {}", spell_time(run[0].at)));
            }
            commands.push(match run.len() {
                1 => run[0].performed.to_string(),
                count => format!("step {count}"),
            });
        }
        if let Some(caption) = self.reached_caption() {
            commands.push(format!("caption {caption}"));
        } else if self.position < self.steps.len() || commands.len() == 1 && provided > 0 {
            commands.push(format!("goto {}", self.position));
        }
        let last_end = self.steps[..self.position].last().map(|step| step.end);
        if self.cluster.now() > last_end.unwrap_or_default() {
            commands.push(format!("clock {}", spell_time(self.cluster.now())));
        }
        commands.join("; ")
    }
}
