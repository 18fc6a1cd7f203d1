//! Measures write availability under partial partitions: the shapes of Omni-Paxos (EuroSys 2023,
//! section 2), and a node that cannot send, receive, or both.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::ValueEnum;
use synod_engine::NodeId;
use synod_engines::{EngineName, with_engine};
use synod_sim::Transport;

use super::stand::{Measured, Setting, Stand, value};
use super::table::{Table, quantile};

/// Duration of each partition.
const MINUTE: Duration = Duration::from_secs(60);
/// Interval between write attempts at each node until one succeeds. `LOOK_EVERY` applies
/// afterwards.
const TRY_EVERY: Duration = Duration::from_millis(10);
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// A node counts as serving if it completed a write within this time of the end.
const LATELY: Duration = Duration::from_secs(5);
/// Time after which a silent link counts as broken: the runtime's `link_timeout_ms`.
const NOTICE: Duration = Duration::from_millis(1_500);
/// Time for which the hub of the constrained shape is isolated first.
const AWAY: Duration = Duration::from_secs(2);

/// A partition shape, in terms of the nodes' roles when it starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// A row of nodes, with the leader at one end.
    ChainLeaderAtEnd,
    /// A row of nodes, with the leader in the middle.
    ChainLeaderInside,
    /// All nodes are connected only to one follower.
    QuorumLoss,
    /// Like `QuorumLoss`, but that follower has missed writes.
    Constrained,
    /// The leader is isolated in both directions.
    LeaderAlone,
    /// The leader's messages are lost.
    LeaderMute,
    /// Messages to the leader are lost.
    LeaderDeaf,
    /// A follower is isolated in both directions.
    FollowerAlone,
    /// A follower's messages are lost.
    FollowerMute,
    /// Messages to a follower are lost.
    FollowerDeaf,
}

impl Shape {
    /// The shapes measured with three nodes.
    const OF_THREE: [Self; 3] = [Self::ChainLeaderAtEnd, Self::LeaderAlone, Self::LeaderDeaf];

    const OF_FIVE: [Self; 10] = [
        Self::QuorumLoss,
        Self::Constrained,
        Self::ChainLeaderAtEnd,
        Self::ChainLeaderInside,
        Self::LeaderAlone,
        Self::LeaderMute,
        Self::LeaderDeaf,
        Self::FollowerAlone,
        Self::FollowerMute,
        Self::FollowerDeaf,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::QuorumLoss => "quorum loss",
            Self::Constrained => "constrained",
            Self::ChainLeaderAtEnd => "chained, leader at the end",
            Self::ChainLeaderInside => "chained, leader inside",
            Self::LeaderAlone => "leader alone",
            Self::LeaderMute => "leader mute",
            Self::LeaderDeaf => "leader deaf",
            Self::FollowerAlone => "follower alone",
            Self::FollowerMute => "follower mute",
            Self::FollowerDeaf => "follower deaf",
        }
    }

    /// Whether it cuts one direction only: over ordered links, that is a cut of both.
    fn is_one_way(self) -> bool {
        matches!(
            self,
            Self::LeaderMute | Self::LeaderDeaf | Self::FollowerMute | Self::FollowerDeaf
        )
    }

    /// Applies the partition, including any waiting that the shape needs.
    fn strike<L: Measured>(self, stand: &mut Stand<L>) {
        let leader = stand.settle();
        let others: Vec<NodeId> = stand.nodes().filter(|node| *node != leader).collect();
        let follower = others[0];
        let all_but =
            |one: NodeId| -> Vec<NodeId> { stand.nodes().filter(|node| *node != one).collect() };
        match self {
            Self::QuorumLoss => stand.sim.star(follower),
            Self::Constrained => {
                stand.sim.isolate(&[follower]);
                let end = stand.sim.now() + AWAY;
                while stand.sim.now() < end {
                    stand.ask(leader, value());
                    stand.sim.run_for(LOOK_EVERY);
                }
                stand.sim.star(follower);
            }
            Self::ChainLeaderAtEnd => stand.sim.chain(&[&[leader], &others[..]].concat()),
            Self::ChainLeaderInside => {
                stand.sim.chain(&[&[others[0], leader], &others[1..]].concat());
            }
            Self::LeaderAlone => stand.sim.isolate(&[leader]),
            Self::LeaderMute => stand.sim.silence(&[leader]),
            Self::LeaderDeaf => stand.sim.silence(&all_but(leader)),
            Self::FollowerAlone => stand.sim.isolate(&[follower]),
            Self::FollowerMute => stand.sim.silence(&[follower]),
            Self::FollowerDeaf => stand.sim.silence(&all_but(follower)),
        }
    }
}

/// Write availability in the minute after a partition began.
struct Aftermath {
    /// The longest time without a completed write. `None` if no node served at the end.
    stands_still: Option<Duration>,
    /// Number of new leaders.
    leaders: usize,
    /// Number of nodes that served writes at the end.
    served: usize,
}

/// Tabulates write availability under each partition, over `seeds` runs.
pub(super) fn table(transport: Transport, title: &'static str, seeds: u64) -> Table {
    let engines = EngineName::value_variants();
    let mut table = Table::new(title, "members | partition");
    table.columns.extend(engines.iter().map(ToString::to_string));
    for (members, shapes) in [(3, &Shape::OF_THREE[..]), (5, &Shape::OF_FIVE)] {
        let possible = |shape: &&Shape| transport == Transport::Datagrams || !shape.is_one_way();
        for &shape in shapes.iter().filter(possible) {
            let mut row = vec![members.to_string(), shape.name().to_owned()];
            row.extend(engines.iter().map(|&engine| {
                let all: Vec<_> = (1..=seeds)
                    .map(|seed| {
                        with_engine!(engine, without Log => aftermath::<Log>(members, shape, transport, seed))
                    })
                    .collect();
                summary(&all, members)
            }));
            table.rows.push(row);
        }
    }
    table
}

/// Formats the outage, the number of new leaders, and the number of nodes serving at the end.
fn summary(all: &[Aftermath], members: u64) -> String {
    let mut times: Vec<_> = all.iter().filter_map(|it| it.stands_still).collect();
    times.sort_unstable();
    let served = spread(all.iter().map(|it| it.served as u128));
    let leaders = spread(all.iter().map(|it| it.leaders as u128));
    let leaders = match leaders.as_str() {
        "0" => String::new(),
        "1" => "; 1 new leader".to_owned(),
        many => format!("; {many} new leaders"),
    };
    let time = match all.len() - times.len() {
        0 if quantile(&times, 100) <= 2 * LOOK_EVERY => "goes on".to_owned(),
        0 => format!("{} ms", spread(times.iter().map(Duration::as_millis))),
        never if never == all.len() => "**never**".to_owned(),
        never => format!("**never** in {never} of {}", all.len()),
    };
    format!("{time}{leaders}; {served} of {members}")
}

/// The least and the most of these.
fn spread(values: impl Iterator<Item = u128>) -> String {
    let values: BTreeSet<_> = values.collect();
    match (values.first(), values.last()) {
        (Some(least), Some(most)) if least < most => format!("{least} to {most}"),
        (_, only) => only.map_or("-".to_owned(), ToString::to_string),
    }
}

fn aftermath<L: Measured>(
    members: u64,
    shape: Shape,
    transport: Transport,
    seed: u64,
) -> Aftermath {
    let setting = Setting { transport, seed, notice: NOTICE, ..Setting::of(members) };
    let mut stand = Stand::<L>::new(&Setting { in_detail: false, ..setting });
    stand.sim.run_for(Duration::from_secs(1));
    shape.strike(&mut stand);
    let (first, began, led) = (stand.next(), stand.sim.now(), stand.led_epochs());
    let (end, mut goes_on) = (began + MINUTE, false);
    while stand.sim.now() < end {
        for node in stand.nodes() {
            stand.ask(node, value());
        }
        goes_on = goes_on || stand.first_done(first).is_some();
        stand.sim.run_for(if goes_on { LOOK_EVERY } else { TRY_EVERY });
    }
    let mut times = stand.done_since(first);
    let served = stand.nodes().filter(|node| {
        let probe = stand.sim.app(*node);
        probe.is_some_and(|probe| probe.done_since(first).any(|(_, done)| done.at > end - LATELY))
    });
    let served = served.count();
    times.push(end);
    times.sort();
    let gaps = times.iter().zip([&began].into_iter().chain(&times)).map(|(at, last)| *at - *last);
    let longest = gaps.max().expect("at least one");
    Aftermath {
        stands_still: (served > 0).then_some(longest),
        leaders: stand.led_epochs().difference(&led).count(),
        served,
    }
}
