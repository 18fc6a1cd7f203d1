//! Published defects of other Raft implementations, with their scenarios, by project. None of them
//! may occur here. Each test names its issue.
//!
//! The harness is that of the paper tests: one node by hand in [`driver`](crate::driver), several
//! in [`cluster`](crate::cluster).

mod etcd_raft;
mod openraft;

use synod_consensus::Event;
use synod_engine::Token;
use synod_raft::Rules;

use crate::driver::Node;

/// The number of outcomes reported for this request.
fn endings<R: Rules>(node: &Node<R>, token: u64) -> usize {
    let ends = |event: &&Event| match event {
        Event::Committed { own, .. } => own.iter().any(|(_, own)| *own == Token(token)),
        Event::ReadReady { tokens, .. } => tokens.contains(&Token(token)),
        Event::Refused { token: ended, .. }
        | Event::Unknown { token: ended }
        | Event::Transferred { token: ended } => *ended == Token(token),
        Event::Install(_) | Event::Members(_) | Event::Leadership { .. } => false,
    };
    node.events.iter().filter(ends).count()
}
