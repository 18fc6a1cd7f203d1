//! Scripted and random partitions. Some shapes can stall a protocol although a majority could
//! communicate (Omni-Paxos, EuroSys 2023, section 2):
//!
//! - *Chained*: the nodes form a row, and each reaches only its neighbours.
//! - *Quorum loss*: all nodes reach only one hub, which does not lead. The leader has no majority,
//!   and only the hub could have one.
//! - *Constrained*: like quorum loss, but the hub was isolated before, so its log is behind.
//!
//! A further shape *follows the leaders*: it repeatedly cuts off the newest leader with a minority.
//! Former leaders then return with entries that no other node has.

use synod_engine::{Engine, Invariants, NodeId, all};

use crate::app::App;
use crate::driver::Driver;
use crate::faults::Span;
use crate::network::Cut;
use crate::queue::Due;
use crate::sim::Sim;
use crate::workload::Workload;

impl<E, A, I, W> Sim<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    /// Partitions these nodes from all others, until [`heal`](Self::heal).
    pub fn isolate(&mut self, nodes: &[NodeId]) {
        self.driver().part_sides(nodes, false);
    }

    /// Isolates each of these nodes, also from each other, until [`heal`](Self::heal). Other nodes
    /// stay connected.
    pub fn unplug(&mut self, nodes: &[NodeId]) {
        let cut = self.world.ids.iter().map(|id| nodes.contains(id)).collect();
        self.driver().part(Cut::Alone { cut });
    }

    /// Blocks all messages from these nodes to the others, until [`heal`](Self::heal).
    pub fn silence(&mut self, nodes: &[NodeId]) {
        self.driver().part_sides(nodes, true);
    }

    /// Lets only neighbours in `row` communicate, until [`heal`](Self::heal). Unlisted nodes share
    /// the position after its end.
    pub fn chain(&mut self, row: &[NodeId]) {
        let place = |id: &NodeId| row.iter().position(|node| node == id).unwrap_or(row.len());
        let place = self.world.ids.iter().map(|id| place(id) as u32).collect();
        self.driver().part(Cut::Chain { place });
    }

    /// Lets nodes communicate only with `hub`, until [`heal`](Self::heal).
    pub fn star(&mut self, hub: NodeId) {
        if let Some(hub) = self.world.index(hub) {
            self.driver().part(Cut::Star { hub });
        }
    }

    /// Ends partitions and clogs, and restores the speed of slow links.
    pub fn heal(&mut self) {
        self.driver().heal();
    }
}

impl Driver<'_> {
    pub(crate) fn heal(&mut self) {
        self.world.network.heal_all();
        self.world.slow_links.restore_all();
        self.heal_manual_faults();
    }

    pub(crate) fn part_sides(&mut self, nodes: &[NodeId], one_way: bool) {
        let side = self.world.ids.iter().map(|id| nodes.contains(id)).collect();
        self.part(Cut::Sides { side, one_way });
    }

    fn part(&mut self, cut: Cut) -> u32 {
        self.world.counts.partitions += 1;
        self.world.sometimes.reached("partition");
        let count = self.nodes.len() as u32;
        let connected = |node: u32| {
            let others = (0..count).filter(|other| *other != node);
            1 + others.filter(|&it| !cut.blocks(it, node) && !cut.blocks(node, it)).count()
        };
        if self.leaders().any(|leader| 2 * connected(leader) <= count as usize) {
            self.world.sometimes.reached("partition of the leader");
        }
        self.trace_cut(&cut);
        self.world.event(u32::MAX, u64::from(self.world.counts.partitions as u32));
        let number = self.world.network.part(cut);
        self.relink();
        number
    }

    fn trace_cut(&mut self, cut: &Cut) {
        if !self.world.trace.is_read() {
            return;
        }
        let ids = &self.world.ids;
        let (text, narrative) = match cut {
            Cut::Sides { side, one_way } => {
                let (from, others): (Vec<_>, Vec<_>) =
                    ids.iter().copied().zip(side).partition(|(_, side)| **side);
                let [from, others] = [from, others]
                    .map(|nodes| nodes.into_iter().map(|(id, _)| id).collect::<Vec<NodeId>>());
                let arrow = if *one_way { "to" } else { "from" };
                let text = format!("partition {arrow} others: {from:?}");
                let (from, others) = (all(from), all(others));
                let narrative = if *one_way {
                    format!("Messages from {from} stopped reaching {others}")
                } else {
                    format!("A partition separated {from} from {others}")
                };
                (text, narrative)
            }
            Cut::Alone { cut } => {
                let alone = ids.iter().zip(cut).filter(|(_, cut)| **cut).map(|(id, _)| *id);
                let alone: Vec<NodeId> = alone.collect();
                let text = format!("each alone: {alone:?}");
                (text, format!("A partition isolated {}", all(alone)))
            }
            Cut::Chain { place } => {
                let mut row: Vec<_> = place.iter().zip(ids).collect();
                row.sort();
                let row: Vec<NodeId> = row.into_iter().map(|(_, id)| *id).collect();
                let text = format!("partition: chain {row:?}");
                (
                    text,
                    format!(
                        "A partition left only the links between neighbours in the chain {}",
                        all(row)
                    ),
                )
            }
            Cut::Star { hub } => {
                let hub = ids[*hub as usize];
                (
                    format!("partition: star around {hub}"),
                    format!("A partition left only the links to and from {hub}"),
                )
            }
        };
        self.world.trace.log(self.world.now, None, format_args!("{text}"));
        self.world.trace.narrate(self.world.now, None, format_args!("{narrative}"));
    }

    pub(crate) fn leaders(&self) -> impl Iterator<Item = u32> {
        (0..self.nodes.len() as u32).filter(|node| self.subject.leads(*node))
    }

    pub(crate) fn heal_partition(&mut self, number: u32) {
        if self.world.network.heal(number) {
            self.world.trace.log(self.world.now, None, format_args!("partition heals"));
            self.world.trace.narrate(self.world.now, None, format_args!("The partition healed"));
            self.restart_by_chance();
        }
    }

    /// The node that a partition cut off becomes the hub of a star.
    pub(crate) fn turn_partition(&mut self, number: u32, hub: u32) {
        let star = Cut::Star { hub };
        if self.world.network.reshape(number, star.clone()) {
            self.trace_cut(&star);
            self.world.sometimes.reached("constrained partition");
        }
    }

    /// A cut that separates a minority containing one of `leaders`, or `victim` if there is no
    /// leader.
    fn minority_of(&mut self, leaders: &[u32], victim: u32) -> Cut {
        let count = self.nodes.len();
        let rng = &mut self.world.rng.network;
        let leader = match leaders.len() as u64 {
            0 => victim,
            many => leaders[rng.below(many) as usize],
        };
        let mut side = vec![false; count];
        side[leader as usize] = true;
        for _ in 0..rng.below(count as u64 / 2) {
            side[rng.below(count as u64) as usize] = true;
        }
        Cut::Sides { side, one_way: false }
    }

    /// Schedules the partition's next check for a new leader.
    fn follow_later(&mut self, number: u32) {
        const LOOK_EVERY: Span = Span::micros(100, 20_000);
        let after = LOOK_EVERY.draw(&mut self.world.rng.network);
        self.world.queue.push(self.world.now + after, Due::Follow(number));
    }

    /// May move a leader-following partition to a new leader on the other side. This often happens
    /// so early that the leader's first message reaches few nodes.
    pub(crate) fn follow_leaders(&mut self, number: u32) {
        const AT_ONCE_PPM: u32 = 300_000;
        let Some(Cut::Sides { side, .. }) = self.world.network.cut(number) else { return };
        let new: Vec<u32> = self.leaders().filter(|leader| !side[*leader as usize]).collect();
        if let Some(leader) = new.first()
            && self.world.rng.network.chance(AT_ONCE_PPM)
        {
            let next = self.minority_of(&new, *leader);
            self.trace_cut(&next);
            self.world.network.reshape(number, next);
        }
        self.follow_later(number);
    }

    /// Starts a random partition that affects `victim`.
    pub(crate) fn part_by_chance(&mut self, victim: u32, length: u64) {
        let count = self.nodes.len() as u32;
        let number = if count >= 3 && self.world.rng.network.chance(self.world.faults.shapes_ppm) {
            self.shape_by_chance(victim, length)
        } else {
            let rng = &mut self.world.rng.network;
            let alone = rng.chance(500_000);
            let side = (0..count).map(|node| node == victim || (!alone && rng.chance(500_000)));
            let mut side: Vec<bool> = side.collect();
            if side.iter().all(|side| *side) {
                side[(victim as usize + 1) % count as usize] = false;
            }
            let one_way = rng.chance(300_000);
            if one_way {
                self.world.sometimes.reached("one-way partition");
            }
            self.part(Cut::Sides { side, one_way })
        };
        self.world.queue.push(self.world.now + length, Due::Heal(number));
    }

    /// Starts a partition of a random shape. The victim is anywhere in a chain, and never the hub
    /// of a star. Leader-following partitions are more likely, because they find the most bugs.
    fn shape_by_chance(&mut self, victim: u32, length: u64) -> u32 {
        let count = self.nodes.len() as u32;
        let rng = &mut self.world.rng.network;
        let hub = (victim + 1 + rng.below(u64::from(count) - 1) as u32) % count;
        match rng.below(6) {
            3.. => {
                self.world.sometimes.reached("partition follows the leaders");
                let leaders: Vec<u32> = self.leaders().collect();
                let cut = self.minority_of(&leaders, victim);
                let number = self.part(cut);
                self.follow_later(number);
                number
            }
            0 => {
                let mut place: Vec<u32> = (0..count).collect();
                for last in (1..place.len()).rev() {
                    place.swap(last, rng.below(last as u64 + 1) as usize);
                }
                self.world.sometimes.reached("chained partition");
                self.part(Cut::Chain { place })
            }
            1 => {
                self.world.sometimes.reached("quorum-loss partition");
                self.part(Cut::Star { hub })
            }
            _ => {
                let after = rng.below(length / 2 + 1);
                let side = (0..count).map(|node| node == hub).collect();
                let number = self.part(Cut::Sides { side, one_way: false });
                let turn = Due::Turn { partition: number, hub };
                self.world.queue.push(self.world.now + after, turn);
                number
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shape_passes_only_its_links() {
        let sides = Cut::Sides { side: vec![true, false, false], one_way: false };
        assert!(sides.blocks(0, 1) && sides.blocks(1, 0) && !sides.blocks(1, 2));
        let silent = Cut::Sides { side: vec![true, false, false], one_way: true };
        assert!(silent.blocks(0, 1) && !silent.blocks(1, 0));
        let alone = Cut::Alone { cut: vec![true, true, false, false] };
        assert!(alone.blocks(0, 1) && alone.blocks(2, 0) && !alone.blocks(2, 3));
        let chain = Cut::Chain { place: vec![2, 0, 1] };
        assert!(!chain.blocks(0, 2) && !chain.blocks(2, 1) && chain.blocks(0, 1));
        let star = Cut::Star { hub: 1 };
        assert!(!star.blocks(0, 1) && !star.blocks(1, 2) && star.blocks(0, 2));
    }
}
