//! A command line that the parser has refused, with the commands that it names.

use std::ops::Range;

use clap::{Arg, Command};

pub(super) struct Line<'a> {
    /// All words after the program's name.
    pub(super) words: &'a [&'a str],
    /// The program, and each command that the words name below it.
    commands: Vec<&'a Command>,
    /// The positions before `end` of the words that name no command.
    pub(super) loose: Vec<usize>,
    /// The position of the unknown word. Without one, that of `--` or the number of words.
    pub(super) end: usize,
}

impl<'a> Line<'a> {
    /// Follows the names of commands in `words`, up to the `unknown` word.
    pub(super) fn until(cli: &'a Command, words: &'a [&'a str], unknown: Option<&str>) -> Self {
        let mut line = Self { words, commands: vec![cli], loose: Vec::new(), end: 0 };
        for word in words {
            match line.command().find_subcommand(word) {
                Some(inner) => line.commands.push(inner),
                None if *word == unknown.unwrap_or("--") => break,
                None => line.loose.push(line.end),
            }
            line.end += 1;
        }
        line
    }

    pub(super) fn root(&self) -> &'a Command {
        self.commands[0]
    }

    /// The innermost command.
    pub(super) fn command(&self) -> &'a Command {
        self.commands[self.commands.len() - 1]
    }

    pub(super) fn is_root(&self) -> bool {
        self.commands.len() == 1
    }

    pub(super) fn unknown(&self) -> &'a str {
        self.words.get(self.end).copied().unwrap_or_default()
    }

    /// The names of the commands, such as `kv get`; `synod` if there is none.
    pub(super) fn path(&self) -> String {
        let commands = &self.commands[usize::from(!self.is_root())..];
        Vec::from_iter(commands.iter().map(|command| command.get_name())).join(" ")
    }

    /// The path of a command below this one.
    pub(super) fn path_with(&self, name: &str) -> String {
        if self.is_root() { name.to_owned() } else { format!("{} {name}", self.path()) }
    }

    /// The path with the program's name.
    pub(super) fn usage(&self) -> String {
        Vec::from_iter(self.commands.iter().map(|command| command.get_name())).join(" ")
    }

    /// The long names of the visible flags that the command takes.
    pub(super) fn flags(&self) -> impl Iterator<Item = &'a str> {
        let outer = self.commands.iter().copied().rev().skip(1).flat_map(Command::get_arguments);
        let all = self.command().get_arguments().chain(outer.filter(|flag| flag.is_global_set()));
        all.filter(|flag| !flag.is_hide_set()).filter_map(Arg::get_long)
    }

    /// The words that name no command, except those at the positions `left_out`.
    pub(super) fn arguments_without(
        &self,
        left_out: Range<usize>,
    ) -> impl Iterator<Item = &'a str> {
        let positions = self.loose.iter().copied().chain(self.end..self.words.len());
        positions.filter(move |at| !left_out.contains(at)).map(|at| self.words[at])
    }
}

/// The subcommands that `--help` shows.
pub(super) fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|inner| !inner.is_hide_set())
}
