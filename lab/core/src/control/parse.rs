//! The parser of the commands that act on a cluster.

use synod_error::{ErrorMessage, bail, message};

use super::{Control, Selection, Verb};
use crate::condition::Condition;
use crate::moves::Move;
use crate::words::{Links, node, nodes, number, position, time};

impl Control {
    /// Parses a command. An unknown name is taken for an action of the system.
    pub fn parse(name: &str, words: &[&str]) -> Result<Self, String> {
        Ok(match (name, words) {
            ("deliver", _) => Self::Messages(Verb::Deliver, selection(words)?),
            ("drop", _) => Self::Messages(Verb::Drop, selection(words)?),
            ("duplicate", _) => Self::Messages(Verb::Duplicate, selection(words)?),
            ("delay", [messages @ .., by]) if !messages.is_empty() => {
                let selection = selection(messages)?;
                Self::Messages(Verb::Delay(time(name, by)?), selection)
            }
            ("delay", _) => return Err("delay takes a link and a time, as in n1->n2 500ms".into()),
            ("tick" | "fire", [at, timer @ ..]) => Self::Timer {
                node: node(at)?,
                name: (!timer.is_empty()).then(|| timer.concat().to_lowercase()),
                waits: name == "tick",
            },
            ("tick" | "fire", _) => return Err(format!("{name} takes a node and a timer")),
            ("settle", _) => Self::Settle(nodes(words)?),
            ("wait", _) => Self::Wait(time(name, &words.join(" "))?),
            ("step", []) => Self::Step(1),
            ("step", [count]) => Self::Step(number(count)?),
            ("step", _) => return Err("step takes one number".into()),
            ("run", ["until", facts @ ..]) => Self::RunUntil(Condition::parse("run until", facts)?),
            ("run", _) => Self::Run(time(name, &words.join(" "))?),
            ("clock", _) => Self::Clock(time(name, &words.join(" "))?),
            ("expect", _) => Self::Expect(Condition::parse(name, words)?),
            _ => Self::Move(single_move(name, words)?),
        })
    }
}

fn single_move(name: &str, words: &[&str]) -> Result<Move, ErrorMessage> {
    let one = || match words {
        [word] => Ok(node(word)?),
        _ => Err(message!("{name} takes one node")),
    };
    Ok(match (name, words) {
        ("crash", [at, "keeps", count]) => Move::Crash(node(at)?, number(count)?),
        ("crash", _) => Move::Crash(one()?, 0),
        ("restart", _) => Move::Restart(one()?),
        ("pause", _) => Move::Pause(one()?),
        ("resume", _) => Move::Resume(one()?),
        ("hold", _) => Move::Hold(one()?),
        ("sync", _) => Move::Sync(one()?),
        ("release", _) => Move::Release(one()?),
        ("partition", _) => {
            Move::Partition(words.split(|word| *word == "|").map(nodes).collect::<Result<_, _>>()?)
        }
        ("isolate", _) => Move::Isolate(one()?),
        ("chain", [_, _, ..]) => Move::Chain(nodes(words)?),
        ("chain", _) => bail!("chain takes nodes in a row"),
        ("star", _) => Move::Star(one()?),
        ("cut", [links]) => Move::Cut(Links::parse(links)?),
        ("reconnect", [links]) => Move::Reconnect(Links::parse(links)?),
        ("cut" | "reconnect", _) => {
            bail!("{name} takes a link, as in n1->n2 or n1->*");
        }
        ("heal", []) => Move::Heal,
        ("heal", _) => bail!("{} is too much", words.join(" ")),
        ("finish", _) => {
            let id = words.concat().strip_prefix('t').and_then(|id| id.parse().ok());
            Move::Finish(id.ok_or("finish takes a task, as in t4")?)
        }
        ("set", [setting, value]) => Move::Set((*setting).into(), (*value).into()),
        ("set", _) => bail!("set takes a setting and its value"),
        _ => Move::Act(name.into(), words.iter().map(|word| (*word).into()).collect()),
    })
}

fn selection(words: &[&str]) -> Result<Selection, ErrorMessage> {
    let Some((first, mut rest)) = words.split_first() else { return Ok(Selection::default()) };
    if let Some(id) = first.strip_prefix('m').and_then(|id| id.parse().ok())
        && rest.is_empty()
    {
        return Ok(Selection { id: Some(id), ..Selection::default() });
    }
    let mut selection = Selection { links: Links::parse(first)?, ..Selection::default() };
    if let [kind, after @ ..] = rest
        && kind.starts_with(char::is_alphabetic)
    {
        (selection.kind, rest) = (Some(kind.to_lowercase()), after);
    }
    selection.position = match rest {
        [] => None,
        [word] if position(word)? == 0 => bail!("#0 is before the first message"),
        [word] => Some(position(word)?),
        _ => bail!("a link is n1->n2, a message on it #1"),
    };
    Ok(selection)
}
