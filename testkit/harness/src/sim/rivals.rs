//! Uncoordinated operators, one per node. While its node leads, each requests membership changes
//! without waiting for the previous one.
//!
//! The careful [`operator`](super::operator) waits for each change to end. Rivals find bugs in
//! concurrent changes. The bug of 2015 (a new leader that changes members before an entry of its
//! own term is committed) needs two leaders that both have a change in progress.

use std::sync::Arc;
use std::time::Duration;

use synod_consensus::{Change, Membership, Outcome, Refusal, ReplicatedLog, Role};
use synod_sim::replicated::{Answer, Call};
use synod_sim::{ClientId, Outside};

use super::operator::{contact, pick};
use super::served::Served;

/// The client id of the first rival. Each adds the index of its node.
pub const RIVALS: u32 = 1 << 29;

/// Maximum pause between requests to a leader.
const HASTE: Duration = Duration::from_millis(15);

#[derive(Debug)]
pub struct Rivals {
    /// The longest pause between two questions to a node that does not lead.
    pause: Duration,
    beside: Vec<Beside>,
    is_closing: bool,
}

/// A rival's knowledge of its node.
#[derive(Clone, Debug, Default)]
struct Beside {
    /// Whether the node led at its last response.
    leads: bool,
    /// The members that the node last reported.
    members: Arc<Membership>,
}

impl Rivals {
    /// Rivals that wait for up to `pause` between requests.
    pub fn new(pause: Duration) -> Self {
        Self { pause, beside: Vec::new(), is_closing: false }
    }

    /// Stops new requests.
    pub fn close(&mut self) {
        self.is_closing = true;
    }

    /// Starts one rival for each node.
    pub fn begin<L: ReplicatedLog, A: Served<L>>(&mut self, world: &mut Outside<'_, L, A>) {
        self.beside = vec![Beside::default(); world.nodes().len()];
        for place in 0..self.beside.len() as u32 {
            world.wake(ClientId(RIVALS + place), Duration::from_millis(500));
        }
    }

    /// Takes a rival's next step.
    pub fn woken<L: ReplicatedLog, A: Served<L>>(
        &mut self,
        world: &mut Outside<'_, L, A>,
        client: ClientId,
    ) {
        if self.is_closing {
            return;
        }
        let place = (client.0 - RIVALS) as usize;
        let node = world.nodes()[place];
        let Beside { leads, members } = &self.beside[place];
        let call = draw_change(world, members).unwrap_or(Call::Ask);
        world.call(client, node, call);
        let most = if *leads { HASTE } else { self.pause };
        let pause = Duration::from_nanos(world.rng().below(most.as_nanos() as u64));
        world.wake(client, Duration::from_millis(1) + pause);
    }

    /// Handles the answer to a rival's request.
    pub fn answered<L: ReplicatedLog, A: Served<L>, R, T>(
        &mut self,
        world: &mut Outside<'_, L, A>,
        client: ClientId,
        reply: &Answer<R, T>,
    ) {
        let place = (client.0 - RIVALS) as usize;
        let beside = &mut self.beside[place];
        if let Answer::Status { members, role, .. } = reply {
            (beside.members, beside.leads) = (members.clone(), *role == Role::Leader);
        }
        let (Answer::Changed(outcome) | Answer::Transferred(outcome)) = reply else { return };
        beside.leads = !matches!(outcome, Outcome::Refused(Refusal::NotLeader { .. }));
        match (reply, outcome) {
            (Answer::Changed(_), Outcome::Done(())) => world.reached("members changed"),
            (_, Outcome::Refused(Refusal::ChangePending)) => world.reached("change is pending"),
            _ => {}
        }
    }
}

/// Draws the next request for a node with these members, if any. Aims for four voters, because two
/// single changes can have disjoint majorities only from an even count.
fn draw_change<L: ReplicatedLog, A: Served<L>>(
    world: &mut Outside<'_, L, A>,
    members: &Membership,
) -> Option<Call<A::Query>> {
    let nodes = world.nodes().to_vec();
    let voters: Vec<_> = members.quorum().incoming().iter().collect();
    let (grows, shrinks) = match voters.len() {
        0..=3 => (60, 2),
        4 => (4, 8),
        _ => (1, 50),
    };
    let rng = world.rng();
    let turn = rng.below(100);
    if turn == 99 {
        return Some(Call::Transfer(None));
    }
    if turn < shrinks {
        let node = *pick(rng, if voters.is_empty() { &nodes } else { &voters });
        let stays = rng.chance(700_000);
        let draw_change = if stays { Change::Demote(node) } else { Change::Remove(node) };
        return Some(Call::Change(vec![draw_change]));
    }
    let others: Vec<_> = nodes.into_iter().filter(|node| !voters.contains(node)).collect();
    if turn >= shrinks + grows || others.is_empty() {
        return None;
    }
    let node = *pick(rng, &others);
    let draw_change = match members.member(node) {
        Some(_) => Change::Promote(node),
        None => Change::Add { node, contact: contact(world, node) },
    };
    Some(Call::Change(vec![draw_change]))
}
