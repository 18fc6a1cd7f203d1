//! Network faults: slow links, and partitions in the shapes known to cause trouble.

use std::fmt::Write;

use synod_engine::Random;
use synod_network::{DirectedLink, LinkSpeed, LinkState};

use super::{Kind, log_uniform};
use crate::torture::target::Target;

/// Cuts links for a while.
pub(super) async fn partition(target: &Target, random: &mut Random) {
    let nodes = shuffled(target, random).await;
    let Some((what, ways)) = shape(&nodes, random) else { return };
    let fate = [LinkState::Hangs, LinkState::Vanishes, LinkState::Breaks][random.below(3) as usize];
    let what = match fate {
        LinkState::Hangs => format!("{what}: data is held back"),
        LinkState::Vanishes => format!("{what}: data is dropped"),
        LinkState::Breaks => format!("{what}: connections break"),
        LinkState::Passes => unreachable!("this fate is never drawn"),
    };
    let _fault = target.timeline.fault(Kind::Partition, what);
    target.cluster().network().cut(ways, fate);
    target.sleep_until_healing(log_uniform(random, 100, 8_000)).await;
    target.cluster().network().heal();
}

/// Slows links down for a while.
pub(super) async fn slow(target: &Target, random: &mut Random) {
    let nodes = shuffled(target, random).await;
    let all = all_links(&nodes);
    let pace = LinkSpeed {
        delay: log_uniform(random, 2, 400),
        bytes_per_second: 20_000 << random.below(8),
    };
    let one = nodes[0] as usize;
    let (scope, ways): (String, Vec<DirectedLink>) = match random.below(3) {
        0 => ("all links".into(), all),
        1 => (
            format!("to and from node {one}"),
            all.into_iter().filter(|(a, b)| *a == one || *b == one).collect(),
        ),
        _ => (format!("from node {one}"), all.into_iter().filter(|(a, _)| *a == one).collect()),
    };
    let LinkSpeed { delay, bytes_per_second } = pace;
    let what = format!("{scope}: {delay:?}, {} kB/s", bytes_per_second / 1_000);
    let _fault = target.timeline.fault(Kind::Slow, what);
    target.cluster().network().slow(ways, pace);
    target.sleep_until_healing(log_uniform(random, 500, 10_000)).await;
    target.cluster().network().restore_speed();
}

/// The members in a random order; the leader first, one time in three.
async fn shuffled(target: &Target, random: &mut Random) -> Vec<u64> {
    let mut nodes = target.nodes.members();
    for index in (1..nodes.len()).rev() {
        nodes.swap(index, random.below(index as u64 + 1) as usize);
    }
    if random.below(3) == 0
        && let Some(leader) = target.leader().await
        && let Some(index) = nodes.iter().position(|node| *node == leader.log.node.0)
    {
        nodes.swap(0, index);
    }
    nodes
}

fn all_links(nodes: &[u64]) -> Vec<DirectedLink> {
    let pairs = nodes.iter().flat_map(|a| nodes.iter().map(|b| (*a as usize, *b as usize)));
    pairs.filter(|(a, b)| a != b).collect()
}

/// Draws a partition shape. Returns its description and the links to cut, or `None` for fewer than
/// two nodes.
fn shape(nodes: &[u64], random: &mut Random) -> Option<(String, Vec<DirectedLink>)> {
    let all = all_links(nodes);
    let (count, one) = (nodes.len(), *nodes.first()? as usize);
    let two = *nodes.get(1)? as usize;
    let linked = |links: &[(u64, u64)]| {
        let is_linked = |(a, b): &DirectedLink| {
            let (a, b) = (*a as u64, *b as u64);
            links.contains(&(a, b)) || links.contains(&(b, a))
        };
        all.iter().copied().filter(|way| !is_linked(way)).collect::<Vec<DirectedLink>>()
    };
    let row: Vec<(u64, u64)> = nodes.windows(2).map(|pair| (pair[0], pair[1])).collect();
    Some(match random.below(8) {
        0 | 1 => {
            let side = &nodes[..random.between(1, count as u64 / 2) as usize];
            let is_here = |node: usize| side.contains(&(node as u64));
            let ways = all.iter().copied().filter(|(a, b)| is_here(*a) != is_here(*b)).collect();
            (format!("{} apart from the others", list(side)), ways)
        }
        2 => (
            format!("node {one} cannot send"),
            all.into_iter().filter(|(a, _)| *a == one).collect(),
        ),
        3 => (
            format!("node {one} cannot receive"),
            all.into_iter().filter(|(_, b)| *b == one).collect(),
        ),
        4 => (format!("from node {one} to node {two}"), vec![(one, two)]),
        5 if count > 2 => {
            let links: Vec<_> = nodes[1..].iter().map(|other| (nodes[0], *other)).collect();
            let (left, right) = nodes[1..].split_at((count - 1) / 2);
            let within = |side: &[u64]| {
                let ways = side.iter().flat_map(|a| side.iter().map(|b| (*a, *b)));
                ways.collect::<Vec<_>>()
            };
            let links = [links, within(left), within(right)].concat();
            (format!("node {one} is the bridge between two sides"), linked(&links))
        }
        6 if count > 3 => {
            let ring = [row, vec![(nodes[count - 1], nodes[0])]].concat();
            (format!("the ring {}", list(nodes)), linked(&ring))
        }
        5..7 => (format!("between nodes {one} and {two}"), vec![(one, two), (two, one)]),
        _ => (format!("the chain {}", list(nodes)), linked(&row)),
    })
}

fn list(nodes: &[u64]) -> String {
    let mut list = String::new();
    for node in nodes {
        let comma = if list.is_empty() { "" } else { ", " };
        write!(list, "{comma}{node}").expect("writing to a string cannot fail");
    }
    list
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::*;

    #[test]
    fn every_shape_cuts_something_and_none_cuts_all_links_of_three_or_more_nodes() {
        let mut shapes = BTreeSet::new();
        for count in 2..=5 {
            let nodes: Vec<u64> = (1..=count).collect();
            let mut random = Random::new(count);
            for _ in 0..200 {
                let (what, ways) = shape(&nodes, &mut random).unwrap();
                let all = all_links(&nodes).len();
                assert!(count == 2 || (1..all).contains(&ways.len()), "{what}: {ways:?}");
                assert!(ways.iter().all(|(a, b)| a != b), "{what}");
                shapes.insert(what.split(' ').take(2).collect::<Vec<_>>().join(" "));
            }
        }
        assert!(shapes.contains("the ring") && shapes.contains("the chain"), "{shapes:?}");
    }

    #[test]
    fn a_bridge_sees_all_and_two_sides_do_not_see_each_other() {
        let mut random = Random::new(3);
        let (_, ways) = std::iter::repeat_with(|| shape(&[1, 2, 3, 4, 5], &mut random).unwrap())
            .find(|(what, _)| what.contains("bridge"))
            .unwrap();
        let apart = |a, b| ways.contains(&(a, b)) && ways.contains(&(b, a));
        assert!(apart(2, 4) && apart(2, 5) && apart(3, 4) && apart(3, 5) && ways.len() == 8);
    }

    #[test]
    fn a_single_node_has_no_links() {
        assert!(shape(&[1], &mut Random::new(1)).is_none());
    }

    #[test]
    fn delays_are_short_against_a_round() {
        let mut random = Random::new(1);
        assert!((0..100).all(|_| log_uniform(&mut random, 2, 400) <= Duration::from_millis(400)));
    }
}
