//! The commands that only replicated logs have.

use bytes::Bytes;
use synod_consensus::{Change, Contact, Epoch, Request};
use synod_engine::{Incarnation, NodeId, Token};
use synod_error::ErrorMessage;

use crate::words::{node, number, position};

/// An action on one node of a replicated log.
#[non_exhaustive]
pub enum LogAction {
    /// Starts a new node that waits to be added.
    Join,
    /// Restarts the node from a prepared disk.
    Given {
        /// The epoch that the node has reached.
        epoch: Epoch,
        /// The epoch of each entry.
        log: Vec<Epoch>,
    },
    /// Submits requests in one batch. Each comes with its description.
    Ask(Vec<(String, Request)>),
    Cancel(Token),
    /// Finishes the snapshot that the node has asked for.
    Snapshot,
}

impl LogAction {
    pub const NAMES: &[&str] =
        &["join", "given", "propose", "read", "change", "transfer", "cancel", "snapshot"];

    /// Parses a command into its node and its action.
    pub fn parse(name: &str, words: &[&str]) -> Result<(NodeId, Self), String> {
        let ask = |text: String, request| Self::Ask(vec![(text, request)]);
        let action = match (name, words) {
            ("join", [_]) => Self::Join,
            ("snapshot", [_]) => Self::Snapshot,
            ("read", [_]) => ask("read".into(), Request::Read),
            ("join" | "snapshot" | "read", _) => return Err(format!("{name} takes one node")),
            ("given", _) => given(words)?,
            ("propose", [_, commands @ ..]) if !commands.is_empty() => {
                let write = |command: &&str| {
                    (
                        format!("write {command}"),
                        Request::Propose(Bytes::from((*command).to_owned())),
                    )
                };
                Self::Ask(commands.iter().map(write).collect())
            }
            ("propose", _) => return Err("propose takes a node and commands".into()),
            ("change", [_, changes @ ..]) => {
                ask(changes.join(" "), Request::Change(membership(changes)?))
            }
            ("change", _) => return Err(CHANGE_FORM.into()),
            ("transfer", [_]) => ask("hand over its leadership".into(), Request::Transfer(None)),
            ("transfer", [_, to]) => {
                ask(format!("hand over to {to}"), Request::Transfer(Some(node(to)?)))
            }
            ("transfer", _) => return Err("transfer takes the leader and its successor".into()),
            ("cancel", [_, token]) => Self::Cancel(Token(position(token)?)),
            ("cancel", _) => return Err("cancel takes a node and a request".into()),
            ("timeout", [_, ..]) => return Err("timeout takes no arguments".into()),
            _ => return Err(format!("there is no command {name:?}")),
        };
        Ok((node(words[0])?, action))
    }
}

const CHANGE_FORM: &str = "change takes a node and changes, as in add n4";

fn membership(mut words: &[&str]) -> Result<Vec<Change>, ErrorMessage> {
    let mut changes = Vec::new();
    while changes.is_empty() || !words.is_empty() {
        let [verb, word, rest @ ..] = words else { return Err(CHANGE_FORM.into()) };
        words = rest;
        changes.push(match (*verb, rest) {
            ("add", _) => {
                let (node, address) = (node(word)?, (*word).to_owned());
                let (incarnation, client_address) = (Incarnation(node.0), address.clone());
                Change::Add { node, contact: Contact { incarnation, address, client_address } }
            }
            ("promote", _) => Change::Promote(node(word)?),
            ("demote", _) => Change::Demote(node(word)?),
            ("remove", _) => Change::Remove(node(word)?),
            ("priority", [priority, rest @ ..]) => {
                words = rest;
                let priority = priority.parse().map_err(|_| "a priority is from 0 to 255")?;
                Change::Prioritise { node: node(word)?, priority }
            }
            _ => return Err(CHANGE_FORM.into()),
        });
    }
    Ok(changes)
}

fn given(words: &[&str]) -> Result<LogAction, ErrorMessage> {
    const FORM: &str = "given takes a node, epoch=2 and log=1,1,2";
    let [_, epoch, log] = words else { return Err(FORM.into()) };
    let epoch = Epoch(number(epoch.strip_prefix("epoch=").ok_or(FORM)?)?);
    let log = log.strip_prefix("log=").ok_or(FORM)?.split(',').filter(|word| !word.is_empty());
    Ok(LogAction::Given {
        epoch,
        log: log.map(|word| number(word).map(Epoch)).collect::<Result<_, _>>()?,
    })
}
