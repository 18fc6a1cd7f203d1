//! The lines of a script: the lab's commands, and the few that only scripts have.

use std::str::FromStr;

use synod_consensus::Options;
use synod_engine::NodeId;
use synod_error::{ErrorMessage, bail, message};
use synod_lab::log::{LogAction, MAX_NODES};
use synod_lab::{Control, Move, node, number};

pub(crate) struct Line {
    /// Whether to show only events for local users.
    pub(crate) quiet: bool,
    pub(crate) command: Command,
}

pub(crate) enum Command {
    Engine(String),
    Narrate,
    Datagrams,
    Nodes { count: u64, options: Options },
    Show(Vec<NodeId>),
    Control(Control),
}

/// Checks the syntax of a command, regardless of context.
pub fn understand(line: &str) -> Result<(), String> {
    line.parse::<Line>().map(drop).map_err(String::from)
}

impl FromStr for Line {
    type Err = ErrorMessage;

    fn from_str(line: &str) -> Result<Self, ErrorMessage> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let quiet = words.first() == Some(&"quiet");
        let (name, words) = words[usize::from(quiet)..].split_first().ok_or("quiet what?")?;
        Ok(Self { quiet, command: command(name, words)? })
    }
}

fn command(name: &str, words: &[&str]) -> Result<Command, ErrorMessage> {
    Ok(match (name, words) {
        ("engine", [engine]) => Command::Engine((*engine).to_owned()),
        ("engine", _) => bail!("engine takes a name, as in engine raft"),
        ("narrate", []) => Command::Narrate,
        ("datagrams", []) => Command::Datagrams,
        ("narrate" | "datagrams", _) => bail!("{} is too much", words.join(" ")),
        ("nodes", _) => nodes(words)?,
        ("show", _) => {
            Command::Show(words.iter().map(|word| node(word)).collect::<Result<_, _>>()?)
        }
        _ => {
            let control = Control::parse(name, words)?;
            match control {
                Control::Move(Move::Act(..)) => drop(LogAction::parse(name, words)?),
                Control::Expect(_) => words.iter().try_for_each(|word| check_fact(word))?,
                _ => {}
            }
            Command::Control(control)
        }
    })
}

fn nodes(words: &[&str]) -> Result<Command, ErrorMessage> {
    let (count, options) = words.split_first().ok_or("nodes takes their number")?;
    let count = number(count)?;
    if !(1..=MAX_NODES).contains(&count) {
        bail!("a script has 1 to {MAX_NODES} nodes");
    }
    let option = |word: &&str| {
        let (name, value) = word.split_once('=').ok_or(format!("{word}: an option is name=5"))?;
        Ok::<_, String>((name.to_owned(), number(value)?))
    };
    Ok(Command::Nodes { count, options: options.iter().map(option).collect::<Result<_, _>>()? })
}

/// Refuses a word of `expect` that cannot hold for any log, so that a typo is no failed expectation.
fn check_fact(word: &str) -> Result<(), ErrorMessage> {
    let (path, value) = word.split_at(word.find(['=', '!', '<', '>']).unwrap_or(word.len()));
    let name = path.split('.').next().unwrap_or_default();
    match (name, value.trim_start_matches(['=', '!', '<', '>'])) {
        ("any" | "all" | "up" | "down" | "leader" | "follower" | "candidate", _) => Ok(()),
        (_, "") if node(word).is_ok() => Ok(()),
        ("epoch" | "last" | "commit" | "applied" | "snapshot", value) => {
            Ok(number(value).map(drop)?)
        }
        ("log" | "applies" | "members" | "voters" | "entries" | "peers", _) => Ok(()),
        ("role" | "phase" | "vote" | "votes" | "priorities" | "epoch_label", _) => Ok(()),
        _ => Err(message!("there is no fact {name:?}")),
    }
}
