//! Proposals made while a late follower joins. Issues 1 to 3 of the published specification
//! (`protocol-spec/issues.md`): three ways in which the paper's wording loses a commit, or treats
//! correct behaviour as an error.

use std::time::Duration;

use synod_zab::{Message, Phase};

use crate::cluster::{Cluster, Envelope, Founded as _, ZabCluster as _};
use crate::driver::{Disk, Node, ZabNode as _, called};
use crate::words::{ack, diff, entry, new_leader, propose};

const SECOND: Duration = Duration::from_secs(1);

/// Node 3 leads with node 2. Node 1 has received NEWLEADER, but has not acknowledged it because its
/// disk is slow.
fn joining() -> Cluster {
    let mut cluster = Cluster::start(3);
    cluster.isolate(&[1]);
    assert_eq!(cluster.establish(), 3);
    cluster.write(1, "before");
    cluster.heal();
    assert!(cluster.run_until(|cluster| cluster.nodes[&1].view().phase == Phase::Synchronisation));
    cluster.node(1).disk = Disk::Manual;
    cluster.settle();
    assert_eq!(cluster.nodes[&1].view().phase, Phase::Synchronisation);
    assert_eq!(cluster.lasts(), [1, 1, 1]);
    cluster
}

/// Issue 1: if proposals go only to nodes that acknowledged NEWLEADER, a follower misses those
/// committed between NEWLEADER and its acknowledgement.
#[test]
fn commits_before_newleader_is_acknowledged_reach_the_late_follower() {
    let mut cluster = joining();
    for (token, command) in [(2, "a"), (3, "b")] {
        cluster.at(3, |node| node.propose(token, command));
        cluster.settle();
    }
    assert_eq!(cluster.commits()[1..], [3, 3]);
    cluster.node(1).disk = Disk::Instant;
    cluster.at(1, Node::sync);
    cluster.settle();
    assert_eq!((cluster.lasts(), cluster.commits()), (vec![3; 3], vec![3; 3]));
    assert_eq!(cluster.nodes[&1].view().phase, Phase::Broadcast);
    assert_eq!(cluster.node(1).committed(), [1, 2, 3], "each once, in order");
    cluster.assert_sound();
}

/// Issue 1 again, with the proposals of that interval lost in the network.
#[test]
fn proposals_lost_before_newleader_was_acknowledged_are_resent() {
    let mut cluster = joining();
    cluster.at(3, |node| node.propose(2, "a"));
    cluster.settle_but(|envelope| envelope.to == 1);
    assert_eq!(cluster.commits()[1..], [2, 2]);
    cluster.node(1).disk = Disk::Instant;
    cluster.at(1, Node::sync);
    cluster.run(2 * SECOND);
    assert_eq!((cluster.lasts(), cluster.commits()), (vec![2; 3], vec![2; 3]));
    cluster.assert_sound();
}

/// Issue 3: COMMIT-LD with the zxid that the follower acknowledged leaves out what was committed since;
/// the next COMMIT then seems to skip.
#[test]
fn uptodate_names_the_commit_index_and_not_the_acknowledged_one() {
    let mut cluster = joining();
    cluster.at(3, |node| node.propose(2, "a"));
    cluster.settle();
    cluster.node(1).disk = Disk::Instant;
    cluster.at(1, Node::sync);
    let mut delivered = Vec::new();
    cluster.settle_but(|envelope: &Envelope| {
        if let (1, Message::UpToDate { commit, .. }) = (envelope.to, &envelope.message) {
            delivered.push(commit.0);
        }
        false
    });
    assert_eq!(delivered, [2], "NEWLEADER was for 1");
    cluster.write(3, "b");
    assert_eq!(cluster.commits(), [3, 3, 3]);
    cluster.assert_sound();
}

/// Issue 2: a proposal that arrives twice, with the synchronisation and by itself, is not an error.
/// It has one index, and is acknowledged again.
#[test]
fn a_duplicated_proposal_has_one_index() {
    let mut node = called();
    node.receive(2, diff(2, entry(0, 0)));
    node.receive(2, propose(2, entry(0, 0), &[1, 1], 0));
    node.receive(2, new_leader(2, entry(2, 1)));
    node.receive(2, propose(2, entry(2, 1), &[2], 2));
    let (before, records) = (node.history(), node.records.len());
    assert_eq!(before, [1, 1, 2]);
    let again = node.answer(2, propose(2, entry(2, 1), &[2], 2));
    assert_eq!(again, [ack(2, 3)]);
    assert_eq!((node.history(), node.records.len()), (before, records));
    let earlier = node.answer(2, propose(2, entry(0, 0), &[1, 1], 2));
    assert_eq!(earlier, [ack(2, 2)], "only the received range is acknowledged");
    assert_eq!(node.history(), [1, 1, 2]);
}

/// The network duplicates every message.
#[test]
fn duplicating_every_message_has_no_effect() {
    let mut cluster = Cluster::start(3);
    cluster.doubles = true;
    assert_eq!(cluster.establish(), 3);
    (0..5).for_each(|token| cluster.write(token, "x"));
    assert_eq!((cluster.lasts(), cluster.commits()), (vec![5; 3], vec![5; 3]));
    for id in 1..=3 {
        assert_eq!(cluster.node(id).committed(), [1, 2, 3, 4, 5]);
    }
    cluster.assert_sound();
}
