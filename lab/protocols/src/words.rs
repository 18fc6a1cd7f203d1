//! The arguments of actions.

use synod_engine::NodeId;
use synod_error::{ErrorMessage, bail, message};
use synod_lab::{SimOf, System, running, value};

/// Parses the arguments of an action that names only a running node.
pub(crate) fn only_node<S: System>(sim: &SimOf<S>, words: &[&str]) -> Result<NodeId, ErrorMessage> {
    match words {
        [node] => Ok(running(sim, node)?),
        _ => Err("this action takes one node, such as n1".into()),
    }
}

/// Parses the arguments of an action that names a running node and one short word.
pub(crate) fn node_and_text<S: System>(
    sim: &SimOf<S>,
    words: &[&str],
) -> Result<(NodeId, String), ErrorMessage> {
    let [node, text] = words else { bail!("this action takes a node and one word") };
    Ok((running(sim, node)?, value(text)?.to_owned()))
}

pub(crate) fn unknown(action: &str) -> ErrorMessage {
    message!("this system has no action {action:?}")
}
