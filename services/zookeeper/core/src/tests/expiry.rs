//! The leader's expiry, beside the node that serves the session.

use core::cell::RefCell;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Index, Payload, RestoreError, StateMachine};
use synod_engine::Instant;
use synod_replica::Replica;

use super::*;
use crate::command::Entry;
use crate::{Applied, Expiry, Replicated};

struct Leader(RefCell<Server>);

impl StateMachine for Leader {
    type Response = Applied;
    type Query = ();
    type Answer = ();
    type Frozen = ();

    fn apply(&mut self, index: Index, command: &[u8]) -> Applied {
        self.0.get_mut().apply(index.0, command)
    }

    fn read(&self, (): &()) {}

    fn freeze(&self) {}

    fn chunks((): &()) -> impl Iterator<Item = Bytes> {
        core::iter::empty()
    }

    fn restore(&self, _: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        unreachable!("the test takes no snapshot")
    }
}

impl Replicated for Leader {
    fn with_server<T>(&self, look: impl FnOnce(&Server) -> T) -> T {
        look(&self.0.borrow())
    }
}

fn commit(leader: &mut Replica<Leader, Expiry>, command: Bytes) {
    let batch =
        Batch::new(leader.applied().next(), Epoch(1), alloc::vec![Payload::Command(command)]);
    leader.commit(&batch, Vec::new(), |(), _| ()).unwrap();
}

#[test]
fn a_leader_that_lags_counts_no_probe_that_the_node_has_ignored() {
    // The timeout is 10 s. The node's reads pass, and its renewals do not.
    let mut node = Bench::new(1, State::default());
    let link = node.session();
    let mut server = Bench::new(1, node.server.state().clone()).server;
    server.confirm(0);
    let mut leader = Replica::new(Leader(RefCell::new(server)), Index::ZERO);
    leader.lead(Some(Epoch(1)));
    commit(&mut leader, Entry::Begin { epoch: 1 }.encode());

    // The leader applies a probe for another session only after its own timer has fired.
    let committed_ms = 1_000;
    let caught_up_ms = 6_000;
    for now_ms in (0..20_000).step_by(100) {
        let time = Time { elapsed_ms: now_ms, wall_ms: 0 };
        node.server.set_time(time);
        leader.state().0.borrow_mut().set_time(time);
        if now_ms == committed_ms {
            node.server.apply(2, &Entry::Probe.encode());
        }
        if now_ms == caught_up_ms {
            commit(&mut leader, Entry::Probe.encode());
        }

        node.server.confirm(now_ms);
        let mut ping = Vec::new();
        link.client.ping(&mut ping);
        node.server.receive(link.id, &ping[4..]);
        let is_open = node.server.poll(link.id, &mut Vec::new()).is_open;

        let mut proposals = Vec::new();
        let now = Instant::START + Duration::from_millis(now_ms);
        leader.attend(now, |command| proposals.push(command));
        // The lagging leader's reads wait, and its proposals are lost.
        if (committed_ms..caught_up_ms).contains(&now_ms) {
            continue;
        }
        leader.state().0.borrow_mut().confirm(now_ms);
        for command in proposals {
            // The node may be cut off before this command reaches it.
            if matches!(Entry::decode(&command), Ok(Entry::Expire { .. })) {
                assert!(!is_open, "the session is still served at {now_ms} ms");
                return;
            }
            node.server.apply(3, &command);
            commit(&mut leader, command);
        }
    }
    panic!("the session does not expire");
}
