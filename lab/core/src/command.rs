//! The commands of the lab: those that act on a cluster, and those that move along its timeline.

use synod_error::{ErrorMessage, bail};

use crate::control::Control;
use crate::words::number;

#[derive(Clone, Debug)]
pub(crate) enum Command {
    /// Does nothing.
    State,
    Back(u64),
    Goto(u64),
    /// Goes to the next caption, or to the next notable step.
    Next,
    Previous,
    /// Goes to a caption, counted from 1.
    Caption(u64),
    /// Discards the steps after the current one, and stops following a scenario.
    Leave,
    Control(Control),
}

impl Command {
    pub(crate) fn parse(name: &str, words: &[&str]) -> Result<Self, ErrorMessage> {
        Ok(match (name, words) {
            ("state", []) => Self::State,
            ("next", []) => Self::Next,
            ("previous", []) => Self::Previous,
            ("leave", []) => Self::Leave,
            // With arguments, `leave` is an action of a system.
            ("state" | "next" | "previous", _) => {
                bail!("{name} takes no arguments");
            }
            ("back", []) => Self::Back(1),
            ("back", [count]) => Self::Back(number(count)?),
            ("goto", [step]) => Self::Goto(number(step)?),
            ("caption", [caption]) => Self::Caption(number(caption)?),
            ("back" | "goto" | "caption", _) => {
                bail!("{name} takes one number");
            }
            _ => Self::Control(Control::parse(name, words)?),
        })
    }
}

/// Splits text into commands, each as its name and its arguments. Skips comment lines.
pub(crate) fn split(text: &str) -> impl Iterator<Item = (&str, Vec<&str>)> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.flat_map(|line| line.split(';')).filter_map(|command| {
        let mut words = command.split_whitespace();
        Some((words.next()?, words.collect()))
    })
}
