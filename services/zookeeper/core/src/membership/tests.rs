//! Explores all orders of starts and decisions, with a limited number of faults.
//!
//! The decisions are the real ones. The log is a model: a majority of its voters commits in one step.

mod symmetry;

use alloc::vec;
use core::hash::{Hash, Hasher};

use synod_engine::Without;

use alloc::collections::BTreeSet;

use super::*;

const SEAT_ONCE: &str = "a seat goes to one disk";
const WRITES_KEPT: &str = "a majority has every acknowledged write";
const ONE_TREE: &str = "no second tree is founded beside the first";
const CONVERGES: &str = "an intact majority serves, and takes in the others";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Writes {
    None,
    Some,
    All,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Directory {
    cluster: usize,
    is_newcomer: bool,
    is_member: bool,
    writes: Writes,
    /// Whether `srvr` has shown a role. From then on, operators count the disk as intact.
    has_served: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Server {
    runs: bool,
    /// Whether the process restarts in order to found a cluster. Another one may begin meanwhile.
    is_founding: bool,
    is_cut_off: bool,
    directory: Option<Directory>,
    seats: Seats,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Cluster {
    roles: Vec<Option<Role>>,
    /// One bit for each seat that a disk has had.
    used_seats: u8,
    has_writes: bool,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Start(usize),
    Heal(usize),
    Decide(usize, u64),
    Write(usize),
    Admit(usize),
    Crash(usize),
    Empty(usize),
    Cut(usize),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct World {
    servers: Vec<Server>,
    clusters: Vec<Cluster>,
    faults_left: u8,
}

type Checked = Result<(), &'static str>;

fn require(holds: bool, invariant: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(invariant) }
}

impl World {
    fn ids(&self) -> core::ops::Range<usize> {
        0..self.servers.len()
    }

    /// The directory of a server that the others can reach.
    fn reachable(&self, id: usize) -> Option<Directory> {
        let server = &self.servers[id];
        server.directory.filter(|_| server.runs && !server.is_cut_off)
    }

    fn members(&self, cluster: usize) -> impl Iterator<Item = (usize, Directory)> {
        let all = self.ids().filter_map(|id| Some((id, self.reachable(id)?)));
        all.filter(move |(_, directory)| directory.cluster == cluster && directory.is_member)
    }

    fn leader(&self, cluster: usize) -> Option<usize> {
        let votes = |id: &usize| self.clusters[cluster].roles[*id] == Some(Role::Voter);
        let present = || self.members(cluster).filter(|(id, _)| votes(id));
        let best = present().max_by_key(|(_, directory)| directory.writes)?;
        (2 * present().count() > self.ids().filter(votes).count()).then_some(best.0)
    }

    fn standing(&self, id: usize) -> Standing {
        let directory = self.servers[id].directory;
        Standing {
            cluster: directory.map(|directory| directory.cluster as u64),
            log: None,
            voters: self.ids().map(|id| id as u64).collect(),
            has_data: directory.is_some_and(|directory| directory.writes > Writes::None),
            leader: directory.and_then(|own| self.leader(own.cluster)).map(|leader| leader as u64),
            seats: self.servers[id].seats.clone(),
            ..Standing::default()
        }
    }

    fn view(&self, id: usize) -> View {
        let own = &self.servers[id];
        let answer = |other: usize| match &self.servers[other] {
            server if server.is_cut_off || own.is_cut_off => Answer::Silent,
            server if !server.runs || server.is_founding => Answer::Down,
            _ => Answer::Runs(self.standing(other)),
        };
        let others = self.ids().filter(|other| *other != id);
        let member = self.reachable(id).filter(|directory| directory.is_member);
        View {
            id: id as u64,
            own: self.standing(id),
            is_newcomer: own.directory.is_some_and(|directory| directory.is_newcomer),
            has_leader: member.is_some_and(|directory| self.leader(directory.cluster).is_some()),
            others: others.map(|other| (other as u64, answer(other))).collect(),
        }
    }

    fn decide(&mut self, id: usize, steady_ms: u64, rules: Without) -> Checked {
        let view = self.view(id);

        // Servers learn only as they become witnesses. Further knowledge would only close seats.
        let mut seats = view.own.seats.clone();
        seats.learn(&view);
        if view.own.cluster.is_some() && seats.founders != view.own.seats.founders {
            self.servers[id].seats = seats;
        }

        let step = view.decide(steady_ms, rules);
        match step {
            Step::Stay | Step::Enrol | Step::Refuse(_) => return Ok(()),
            Step::Found => require(view.running().all(|(_, other)| !other.has_data), ONE_TREE)?,
            Step::Join(_) => {}
            Step::TakeSeat(cluster) => {
                for (other, _) in view.members_of(Some(cluster)) {
                    self.servers[other as usize].seats.taken.insert(id as u64);
                }
            }
            Step::Leave => require(!view.own.has_data, WRITES_KEPT)?,
        }
        let is_cut_off = self.servers[id].is_cut_off;
        let is_founding = step == Step::Found;
        self.servers[id] = Server { runs: true, is_founding, is_cut_off, ..Server::default() };
        if is_founding { Ok(()) } else { self.restart(id, step) }
    }

    fn restart(&mut self, id: usize, step: Step) -> Checked {
        let cluster = match step {
            Step::Found => {
                let roles = vec![Some(Role::Voter); self.servers.len()];
                self.clusters.push(Cluster { roles, used_seats: 0, has_writes: false });
                self.servers[id].seats.founders = self.standing(id).voters;
                self.clusters.len() - 1
            }
            Step::TakeSeat(cluster) | Step::Join(cluster) => cluster as usize,
            _ => return Ok(()),
        };
        let is_newcomer = matches!(step, Step::Join(_));
        if !is_newcomer {
            require(self.clusters[cluster].used_seats >> id & 1 == 0, SEAT_ONCE)?;
            self.clusters[cluster].used_seats |= 1 << id;
        }
        self.servers[id].seats.taken.insert(id as u64);
        self.servers[id].directory = Some(Directory {
            cluster,
            is_newcomer,
            is_member: !is_newcomer,
            writes: Writes::None,
            has_served: false,
        });

        // Each founding needs a fault that ended the previous one. More would be an endless loop.
        require(self.clusters.len() < 12, CONVERGES)
    }

    fn write(&mut self, cluster: usize) -> Checked {
        let Some(leader) = self.leader(cluster) else { return Ok(()) };
        let is_complete = self.reachable(leader).is_some_and(|own| own.writes == Writes::All);
        require(is_complete || !self.clusters[cluster].has_writes, WRITES_KEPT)?;
        let mut others = (0..self.clusters.len()).filter(|other| *other != cluster);
        require(others.all(|other| self.leader(other).is_none()), ONE_TREE)?;

        self.clusters[cluster].has_writes = true;
        for id in self.ids() {
            let is_reached = self.reachable(id).is_some_and(|directory| directory.is_member);
            let directory = self.servers[id].directory.as_mut();
            if let Some(own) = directory.filter(|directory| directory.cluster == cluster) {
                own.writes = if is_reached { Writes::All } else { own.writes.min(Writes::Some) };
            }
        }
        Ok(())
    }

    fn admit(&mut self, id: usize) -> Checked {
        let Some(Directory { cluster, is_member, .. }) = self.reachable(id) else { return Ok(()) };
        let disk = if is_member { Disk::Known } else { Disk::New };
        let change = next_change(Some(Role::Voter), self.clusters[cluster].roles[id], Some(disk));
        let Some(change) = change.filter(|_| self.leader(cluster).is_some()) else { return Ok(()) };

        self.write(cluster)?;
        for (other, _) in Vec::from_iter(self.members(cluster)) {
            self.servers[other].seats.taken.insert(id as u64);
        }
        self.clusters[cluster].roles[id] = match change {
            Change::Add | Change::Demote => Some(Role::Observer),
            Change::Promote => Some(Role::Voter),
            Change::Remove => None,
        };
        self.clusters[cluster].used_seats |= 1 << id;
        self.servers[id].directory.as_mut().unwrap().is_member = change != Change::Remove;
        Ok(())
    }

    fn apply(&mut self, event: Event, rules: Without) -> Checked {
        match event {
            Event::Start(id) => self.servers[id].runs = true,
            Event::Heal(id) => self.servers[id].is_cut_off = false,
            Event::Decide(id, _) if self.servers[id].is_founding => {
                self.servers[id].is_founding = false;
                self.restart(id, Step::Found)?;
            }
            Event::Decide(id, steady_ms) => self.decide(id, steady_ms, rules)?,
            Event::Write(cluster) => self.write(cluster)?,
            Event::Admit(id) => self.admit(id)?,
            Event::Crash(id) | Event::Empty(id) => {
                let Server { directory, is_cut_off, .. } = self.servers[id];
                let directory = directory.filter(|_| matches!(event, Event::Crash(_)));
                self.servers[id] = Server { directory, is_cut_off, ..Server::default() };
                self.faults_left -= 1;
            }
            Event::Cut(id) => {
                self.servers[id].is_cut_off = true;
                self.faults_left -= 1;
            }
        }

        // Each server reports its role as early as it may.
        for id in self.ids() {
            let Some(own) = self.reachable(id).filter(|own| own.is_member) else { continue };
            let has_served = own.has_served
                || own.writes == Writes::All
                    && self.leader(own.cluster).is_some()
                    && may_serve(Some(Role::Voter), &[self.clusters[own.cluster].roles[id]], rules);
            self.servers[id].directory = Some(Directory { has_served, ..own });
        }
        Ok(())
    }

    /// The events of the operator and of the network.
    fn outside_events(&self) -> Vec<Event> {
        let has_faults = self.faults_left > 0;
        let events = self.servers.iter().enumerate().flat_map(|(id, server)| {
            [
                (!server.runs).then_some(Event::Start(id)),
                server.is_cut_off.then_some(Event::Heal(id)),
                (has_faults && server.runs).then_some(Event::Crash(id)),
                (has_faults && server.directory.is_some()).then_some(Event::Empty(id)),
                (has_faults && server.runs && !server.is_cut_off).then_some(Event::Cut(id)),
            ]
        });
        events.flatten().collect()
    }

    /// Checks a world in which no server has anything left to do.
    fn check_at_rest(&self) -> Checked {
        if self.servers.iter().any(|server| server.is_cut_off) {
            return Ok(());
        }
        let running = || self.servers.iter().filter(|server| server.runs);
        let is_majority = |count: usize| 2 * count > self.servers.len();
        let serves = |server: &Server, cluster| {
            server.directory.is_some_and(|own| own.cluster == cluster && own.has_served)
        };
        if self.clusters.iter().all(|cluster| !cluster.has_writes) {
            return require(!is_majority(running().count()), CONVERGES);
        }
        for cluster in 0..self.clusters.len() {
            if is_majority(running().filter(|server| serves(server, cluster)).count()) {
                require(self.leader(cluster).is_some(), CONVERGES)?;
                for id in self.ids().filter(|id| self.servers[*id].runs) {
                    // A server keeps the data of another cluster, and reports that.
                    let step = self.view(id).decide(0, Without::default());
                    let is_split = matches!(step, Step::Refuse(Obstacle::Split(_)));
                    require(serves(&self.servers[id], cluster) || is_split, CONVERGES)?;
                }
            }
        }
        Ok(())
    }
}

struct Explorer {
    rules: Without,
    seen: BTreeSet<u64>,
    path: Vec<Event>,
}

impl Explorer {
    fn visit(&mut self, world: &World) -> Checked {
        if !self.seen.insert(symmetry::fingerprint(&world.reduced())) {
            return Ok(());
        }

        // The long timeout passes only when nothing else happens. The short one passes at any time.
        let running = || world.ids().filter(|id| world.servers[*id].runs);
        let quick = running().map(|id| Event::Decide(id, FOUNDING_DELAY_MS));
        let quick = quick.chain(running().map(Event::Admit));
        let quick = quick.chain((0..world.clusters.len()).map(Event::Write));
        let slow = running().map(|id| Event::Decide(id, STALL_TIMEOUT_MS));
        if !self.follow(world, quick)? && !self.follow(world, slow)? {
            world.check_at_rest()?;
        }
        self.follow(world, world.outside_events().into_iter()).map(drop)
    }

    /// Visits the worlds after `events`. Returns whether any of them differs from `world`.
    fn follow(
        &mut self,
        world: &World,
        events: impl Iterator<Item = Event>,
    ) -> Result<bool, &'static str> {
        let mut has_changed = false;
        for event in events {
            let mut next = world.clone();
            self.path.push(event);
            next.apply(event, self.rules)?;
            if next != *world {
                has_changed = true;
                self.visit(&next)?;
            }
            self.path.pop();
        }
        Ok(has_changed)
    }
}

/// Returns the number of worlds, or the broken invariant with the events that lead to it.
fn explore(count: usize, faults: u8, off: &[&str]) -> Result<usize, (&'static str, Vec<Event>)> {
    let rules = Without::named(RULES, off).unwrap();
    let mut explorer = Explorer { rules, seen: BTreeSet::new(), path: Vec::new() };
    let servers = vec![Server::default(); count];
    match explorer.visit(&World { servers, clusters: Vec::new(), faults_left: faults }) {
        Ok(()) => Ok(explorer.seen.len()),
        Err(invariant) => Err((invariant, explorer.path)),
    }
}

fn assert_sound(count: usize, faults: u8) {
    let worlds = explore(count, faults, &[]).unwrap();
    assert!(worlds > 100, "{count} servers with {faults} faults have only {worlds} worlds");
}

#[test]
fn three_servers_converge_in_every_order() {
    assert_sound(3, 2);
}

#[test]
fn five_servers_converge_in_every_order() {
    assert_sound(5, 0);
}

#[test]
#[ignore = "long: takes over a minute"]
fn servers_converge_with_more_faults() {
    assert_sound(3, 3);
    assert_sound(5, 1);
}

#[test]
fn an_empty_server_does_not_choose_between_two_trees() {
    let waiting = Standing { voters: [1, 2, 3].into(), ..Standing::default() };
    let member = |cluster, leader| {
        Answer::Runs(Standing { cluster: Some(cluster), has_data: true, leader, ..waiting.clone() })
    };
    let others = [(1, member(7, Some(1))), (2, member(8, None))].into();
    let view = View { id: 3, own: waiting, is_newcomer: true, has_leader: false, others };
    assert_eq!(view.decide(0, Without::default()), Step::Stay);
}

fn empty() -> Standing {
    Standing { voters: [1, 2, 3].into(), ..Standing::default() }
}

/// The step of a waiting server, given the answers of the other two in the order of their ids.
fn step(id: u64, own: Standing, answers: [Answer; 2], steady_ms: u64) -> Step {
    let others = (1..=3).filter(|other| *other != id).zip(answers).collect();
    let view = View { id, own, is_newcomer: true, has_leader: false, others };
    view.decide(steady_ms, Without::default())
}

#[test]
fn a_leader_that_the_file_lacks_is_joined() {
    let member = |leader| {
        Answer::Runs(Standing { cluster: Some(7), has_data: true, leader: Some(leader), ..empty() })
    };
    assert_eq!(step(3, empty(), [member(4), Answer::Down], 0), Step::Join(7));
    assert_eq!(step(3, empty(), [member(2), Answer::Down], 0), Step::Stay);
}

#[test]
fn a_silent_server_delays_a_founding() {
    let answers = || [Answer::Runs(empty()), Answer::Silent];
    assert_eq!(step(1, empty(), answers(), FOUNDING_DELAY_MS), Step::Stay);
    assert_eq!(step(1, empty(), answers(), STALL_TIMEOUT_MS), Step::Found);
}

#[test]
fn the_server_with_files_founds() {
    let with_files = || Standing { has_files: true, ..empty() };
    let answers = [empty(), with_files()].map(Answer::Runs);
    assert_eq!(step(1, empty(), answers, STALL_TIMEOUT_MS), Step::Stay);
    let answers = || [empty(), empty()].map(Answer::Runs);
    assert_eq!(step(3, with_files(), answers(), 0), Step::Stay);
    assert_eq!(step(3, with_files(), answers(), FOUNDING_DELAY_MS), Step::Found);
}

#[test]
fn each_injected_bug_breaks_its_invariant() {
    for (rule, faults, broken) in [
        ("keeps_deciding", 0, CONVERGES),
        ("data_prevents_founding", 1, ONE_TREE),
        ("seat_needs_witness", 2, SEAT_ONCE),
        ("claim_reaches_all", 3, SEAT_ONCE),
        ("role_needs_vote", 2, CONVERGES),
    ] {
        let found = explore(3, faults, &[rule]).map_err(|(invariant, _)| invariant);
        assert_eq!(found, Err(broken), "{rule}");
    }
}
