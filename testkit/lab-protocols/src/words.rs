//! The arguments of actions.

use synod_engine::NodeId;
use synod_lab::{SimOf, System, running};

/// Maximum size of a value or message that a user types, in bytes. Longer ones fit no picture.
const MAX_TEXT_BYTES: usize = 20;

/// Parses the arguments of an action that names only a running node.
pub(crate) fn only_node<S: System>(sim: &SimOf<S>, words: &[&str]) -> Result<NodeId, String> {
    match words {
        [node] => running(sim, node),
        _ => Err("this action takes one node, such as n1".into()),
    }
}

/// Parses the arguments of an action that names a running node and one short word.
pub(crate) fn node_and_text<S: System>(
    sim: &SimOf<S>,
    words: &[&str],
) -> Result<(NodeId, String), String> {
    let [node, text] = words else { return Err("this action takes a node and one word".into()) };
    if text.len() > MAX_TEXT_BYTES || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("the word must have at most {MAX_TEXT_BYTES} ASCII characters"));
    }
    Ok((running(sim, node)?, (*text).to_owned()))
}

/// The error for an action that a system does not have.
pub(crate) fn unknown(action: &str) -> String {
    format!("this system has no action {action:?}")
}
