//! A node receives missed values from its leader's memory, its disk, or as a snapshot. A candidate
//! gets them from any acceptor that knows more.

use synod_consensus::{Event, Index, Role};
use synod_paxos::multi::{Config, Message, Timer};

use crate::multi::cluster::{Cluster, Founded as _};

/// Three nodes. Node 1 leads, and chose 20 values with node 2 while node 3 was cut off.
fn with_one_behind(tune: impl Fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::with(3, tune);
    cluster.elect(1);
    cluster.isolate(&[3]);
    for token in 0..20 {
        cluster.at(1, |node| node.propose(token, "x"));
        cluster.settle();
    }
    cluster
}

fn is_in_flight(cluster: &Cluster, wanted: impl Fn(&Message) -> bool) -> bool {
    cluster.network.iter().any(|envelope| wanted(&envelope.message))
}

#[test]
fn a_follower_that_was_cut_off_is_sent_values_from_memory() {
    let mut cluster = with_one_behind(|_| {});
    cluster.heal();
    cluster.beat(1);
    cluster.beat(1);
    assert_eq!(cluster.commits(), [20, 20, 20]);
    cluster.assert_sound();
}

#[test]
fn values_that_left_memory_are_read_from_disk_piece_by_piece() {
    let mut cluster = with_one_behind(|config| {
        (
            config.bounds.max_cached_log_bytes,
            config.bounds.max_append_bytes,
            config.bounds.keep_log_bytes,
        ) = (0, 40, 160);
    });
    cluster.input(1, synod_engine::Input::Applied(20));
    assert_eq!(cluster.node(1).engine.slots().size_bytes(), 0);
    cluster.heal();
    cluster.beat(1);
    cluster.beat(1);
    assert_eq!(cluster.commits(), [20, 20, 20]);
    assert!(cluster.sometimes.count("chosen values learned") >= 4);
    cluster.assert_sound();
}

#[test]
fn compacted_values_come_as_a_snapshot_followed_by_the_rest() {
    let mut cluster = with_one_behind(|config| {
        (config.bounds.snapshot_every, config.bounds.keep_log_bytes) = (10, 0);
    });
    cluster.at(1, |node| node.compact(15));
    cluster.heal();
    for _ in 0..3 {
        cluster.beat(1);
    }
    assert_eq!(cluster.commits(), [20, 20, 20]);
    let installed =
        |event: &Event| matches!(event, Event::Install(envelope) if envelope.index == Index(15));
    assert_eq!(cluster.node(3).events.iter().filter(|envelope| installed(envelope)).count(), 1);
    cluster.reboot(3);
    assert!(cluster.node(3).view().commit >= Index(15));
    cluster.assert_sound();
}

/// Phase 1 shows a candidate with any log that more is chosen, and it learns those values before it
/// leads.
#[test]
fn a_candidate_learns_chosen_values_before_it_leads() {
    for compacted in [false, true] {
        let mut cluster = with_one_behind(|config| {
            (config.bounds.snapshot_every, config.bounds.keep_log_bytes) = (10, 0);
            config.bounds.max_append_bytes = 40;
        });
        if compacted {
            cluster.at(2, |node| node.compact(20));
        }
        cluster.heal();
        cluster.isolate(&[1]);
        cluster.elect(3);
        cluster.settle();
        assert_eq!(cluster.node(3).view().role, Role::Leader);
        assert!(cluster.node(3).view().commit >= Index(20));
        cluster.at(3, |node| node.propose(1, "y"));
        cluster.settle();
        assert_eq!(cluster.commits()[1..], [21, 21]);
        cluster.assert_sound();
    }
}

/// An acceptor's values arrive in pieces, and a lost piece is requested again.
#[test]
fn a_candidate_asks_for_every_piece_until_it_has_it() {
    let mut cluster = Cluster::with(3, |config| config.bounds.max_append_bytes = 20);
    cluster.elect(1);
    for token in 0..10 {
        cluster.at(1, |node| node.propose(token, "x"));
    }
    cluster.settle_but(|envelope| {
        envelope.to == 3 || matches!(envelope.message, Message::Accepted { .. })
    });
    assert_eq!(cluster.commits(), [0, 0, 0]);
    cluster.isolate(&[1]);
    let mut count = 0;
    let mut every_third_lost = |envelope: &crate::multi::cluster::Envelope| {
        count += u32::from(matches!(envelope.message, Message::Promise { .. }));
        matches!(envelope.message, Message::Promise { .. }) && count % 3 == 2
    };
    cluster.at(3, |node| node.fire(Timer::Election));
    for _ in 0..20 {
        cluster.settle_but(&mut every_third_lost);
        if cluster.node(3).view().role == Role::Candidate {
            cluster.at(3, |node| node.fire(Timer::Heartbeat));
        }
    }
    assert_eq!(cluster.node(3).view().role, Role::Leader);
    assert_eq!(cluster.commits()[1..], [10, 10]);
    cluster.assert_sound();
}

#[test]
fn values_lost_with_a_link_are_resent_with_new_ones() {
    use synod_engine::{Input, LinkState, NodeId};
    let mut cluster = Cluster::start(3);
    cluster.elect(1);
    cluster.isolate(&[3]);
    for token in 0..5 {
        cluster.at(1, |node| node.propose(token, "x"));
    }
    cluster.network.clear();
    cluster.heal();
    for state in [LinkState::Closed, LinkState::Opened] {
        cluster.input(1, Input::Link { peer: NodeId(3), state });
        cluster.input(1, Input::Link { peer: NodeId(2), state });
    }
    cluster.at(1, |node| node.propose(9, "y"));
    assert!(
        !is_in_flight(&cluster, |message| matches!(message, Message::Accept { .. })),
        "nobody is heard yet"
    );
    cluster.beat(1);
    assert_eq!(cluster.commits(), [6, 6, 6]);
    cluster.assert_sound();
}

#[test]
fn values_commit_on_arrival_if_a_heartbeat_has_overtaken_them() {
    let mut cluster = Cluster::with(3, |_| ());
    cluster.elect(1);
    cluster.at(1, |node| node.propose(7, "x"));
    let mut late = None;
    cluster.settle_but(|envelope| {
        let is_late = envelope.to == 3 && matches!(envelope.message, Message::Accept { .. });
        if is_late {
            late = Some(envelope.message.clone());
        }
        is_late
    });
    assert_eq!(cluster.commits(), [1, 1, 0]);

    cluster.at(3, |node| node.receive(1, late.clone().unwrap()));
    assert_eq!(cluster.commits(), [1, 1, 1]);
}

#[test]
fn large_values_are_not_repeated_while_they_may_still_be_in_flight() {
    // With one slow follower the values get chosen, and with two they do not.
    for slow in [&[3][..], &[2, 3]] {
        let mut cluster = Cluster::start(3);
        cluster.elect(1);
        cluster.at(1, |node| node.propose(1, vec![7; 1 << 20]));

        let mut copies = 0;
        for _ in 0..10 {
            cluster.at(1, |node| node.fire(Timer::Heartbeat));
            cluster.settle_but(|envelope| {
                let is_held = slow.contains(&envelope.to)
                    && matches!(envelope.message, Message::Accept { .. } | Message::Learned { .. });
                copies += usize::from(is_held);
                is_held
            });
        }
        assert_eq!(copies, slow.len());

        // The values never arrive, so the leader must repeat them in the end.
        (0..10).for_each(|_| cluster.beat(1));
        assert_eq!(cluster.commits(), [1, 1, 1]);
        cluster.assert_sound();
    }
}
