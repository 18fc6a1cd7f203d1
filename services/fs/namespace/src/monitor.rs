//! The leader's view of the chunk servers: their heartbeats, and their place in the lifecycle.

use alloc::string::String;
use alloc::vec::Vec;

use synod_engine::{NodeId, SmallMap};

use crate::disks::{DiskAnswer, DiskDuty, DiskState, Receipt, Report, ServerSpace, Space};
use crate::features::Feature;
use crate::{Duty, Error, Heartbeat, Namespace, PAGE, Reports, Roster, Server};

/// A server that is no member is down after this much silence, if `silence_ms` is longer.
const REMOVED_SILENCE_MS: u64 = 3_000;
/// Another process may take over a disk after this much silence.
pub(crate) const TAKEOVER_MS: u64 = 3_000;
/// Time after its last report for which a disk's process counts as running.
const RUNNING_MS: u64 = 1_000;
/// Time for which a process may still report after it has announced a restart.
const SHUTDOWN_MS: u64 = 5_000;
/// Maximum duration of a disk's planned restart under one leader.
const RESTART_MS: u64 = 600_000;
/// Interval between attempts to forget a removed server.
const FORGET_MS: u64 = 1_000;

/// Tracks the chunk servers. Its methods add the changes for the log to `duties`.
#[derive(Default)]
pub(crate) struct Monitor {
    /// The roster in these reports includes the disks.
    pub(crate) reports: Reports,
    members: Option<Roster>,
    processes: SmallMap<NodeId, Process>,
    /// The time at which this leader first saw each disk's planned restart.
    restarts_ms: SmallMap<NodeId, u64>,
}

/// The sender of a server's last accepted [`Report`].
struct Process {
    instance: u64,
    address: String,
    available_bytes: u64,
    /// The instance that reported before this one.
    predecessor: Option<u64>,
    /// Whether this process has reported again after another, which is then a copy with its address.
    has_returned: bool,
}

impl Monitor {
    pub(crate) fn has_roster(&self) -> bool {
        self.members.is_some()
    }

    fn is_removed(&self, server: NodeId) -> bool {
        self.has_roster() && !self.reports.roster.members.contains(&server)
    }

    /// Adds the disks to the roster of the members.
    pub(crate) fn merge_disks(&mut self, state: &Namespace) {
        let Some(mut roster) = self.members.clone() else { return };
        for (&id, disk) in state.servers.disks() {
            roster.members.extend((*disk != DiskState::Removed).then_some(id));
            roster.draining.extend((*disk == DiskState::Draining).then_some(id));
            roster.restarting.extend((*disk == DiskState::Restarting).then_some(id));
        }
        let empty = state.servers.profiles().filter(|(_, profile)| profile.capacity_bytes == 0);
        roster.draining.extend(empty.map(|(id, _)| *id));
        self.reports.roster = roster;
    }

    pub(crate) fn receive_roster(
        &mut self,
        state: &Namespace,
        members: &Roster,
        duties: &mut Vec<Duty>,
    ) {
        self.members = Some(members.clone());
        self.merge_disks(state);
        let leaves =
            |id: &NodeId| self.reports.roster.draining.contains(id) || self.is_removed(*id);
        let draining = state.servers.all().keys().copied().filter(leaves).collect();
        if members.is_upgraded
            && (!state.context.has(Feature::Draining) || *state.servers.draining() != draining)
        {
            duties.push(Duty::Drain(draining));
        }
        if members.is_upgraded && members.is_extended && !state.context.has(Feature::Inodes) {
            duties.push(Duty::Extend);
        }
    }

    pub(crate) fn tick(&mut self, state: &Namespace, duties: &mut Vec<Duty>) {
        self.merge_disks(state);
        let now_ms = self.reports.now_ms;
        for (id, server) in state.servers.up() {
            let silent_ms = self.reports.silent_ms(id);
            if silent_ms > state.policy.silence_ms
                || silent_ms > REMOVED_SILENCE_MS && self.is_removed(id)
            {
                duties.push(Duty::Register(id, Server { is_up: false, ..server.clone() }));
            }
        }
        let restarting = state.servers.disks().filter(|(_, disk)| **disk == DiskState::Restarting);
        let since_ms = |id| self.restarts_ms.get(id).copied().unwrap_or(now_ms);
        self.restarts_ms = restarting.map(|(id, _)| (*id, since_ms(id))).collect();
        let overdue = self.restarts_ms.iter().filter(|(_, since)| now_ms - **since > RESTART_MS);
        duties.extend(overdue.map(|(id, _)| Duty::Disk(DiskDuty::EndRestart(*id))));
        if now_ms.is_multiple_of(FORGET_MS) {
            let is_unused = |id: &NodeId| self.is_removed(*id) && state.load(*id).chunks == 0;
            duties.extend(
                state.servers.draining().iter().copied().filter(is_unused).map(Duty::Forget),
            );
        }
    }

    pub(crate) fn receive_heartbeat(
        &mut self,
        state: &Namespace,
        id: NodeId,
        Heartbeat { server, range, damaged }: &Heartbeat,
        duties: &mut Vec<Duty>,
    ) {
        // The only member of a cluster does not know about the disks.
        let is_alone = server.is_alone
            && !state.servers.is_disk(id)
            && !state.servers.staying().any(|id| state.servers.is_disk(id));
        let server = Server { is_alone, ..server.clone() };
        if state.servers.all().get(&id) != Some(&server) {
            duties.push(Duty::Register(id, server));
        }
        self.reports.last_heartbeat_ms.insert(id, self.reports.now_ms);
        let existing = damaged.iter().take(PAGE).filter(|handle| state.chunks.contains(**handle));
        self.reports.receive_damage(id, range, existing.copied().collect());
    }

    /// Answers a report, except for its repairs.
    pub(crate) fn receive_report(
        &mut self,
        state: &Namespace,
        report: &Report,
        duties: &mut Vec<Duty>,
    ) -> Result<DiskAnswer, Error> {
        let Report { id, instance, available_bytes, .. } = *report;
        let (disk, address) = (state.disk_state(id), report.heartbeat.server.address.clone());
        if !report.is_valid() {
            return Err(Error::Malformed);
        }
        if !state.context.has(Feature::Inodes) {
            return Err(Error::NotFound);
        }
        if disk.is_none() && !state.has_server(id) {
            let members = &self.members.as_ref().ok_or(Error::AskLeader)?.members;
            if !members.contains(&id) {
                return Err(Error::NotFound);
            }
        }
        if disk == Some(DiskState::Removed) && !state.has_server(id) {
            return Ok(DiskAnswer::Report(Receipt { is_removed: true, ..Receipt::default() }));
        }
        if let Some(other) = self.rival(state, report) {
            // A new leader knows the rival only from the log.
            let is_running =
                self.processes.contains_key(&id) && self.reports.silent_ms(id) <= RUNNING_MS;
            if !is_running {
                return Ok(DiskAnswer::TakeoverPending);
            }
            let answer = DiskAnswer::Duplicate(other.into());
            self.reports.note_duplicate(id, instance, address);
            return Ok(answer);
        }
        let (predecessor, has_returned) = match self.processes.get(&id) {
            Some(last) if last.instance == instance => (last.predecessor, last.has_returned),
            Some(last) => (Some(last.instance), last.predecessor == Some(instance)),
            None => (None, false),
        };
        let process = Process { instance, address, available_bytes, predecessor, has_returned };
        let before = self.processes.insert(id, process);
        let is_restarting = disk == Some(DiskState::Restarting);
        let is_stopping = is_restarting
            && before.is_some_and(|before| before.instance == instance)
            && self.restarts_ms.get(&id).is_none_or(|ms| self.reports.now_ms - ms < SHUTDOWN_MS);
        if !is_stopping {
            // The profile comes first, so that no write sees the server without it.
            if state.servers.profile(id) != Some(&report.profile) {
                duties.push(Duty::Disk(DiskDuty::Describe(id, report.profile.clone())));
            }
            // Until the next roster, writes would take a server without capacity for the emptiest.
            if report.profile.capacity_bytes == 0 && !state.servers.is_draining(id) {
                duties.push(Duty::Drain(
                    state.servers.draining().iter().copied().chain([id]).collect(),
                ));
            }
            self.receive_heartbeat(state, id, &report.heartbeat, duties);
            duties.extend(is_restarting.then_some(Duty::Disk(DiskDuty::EndRestart(id))));
        }
        let load = state.load(id);
        let receipt =
            Receipt { used_bytes: load.bytes, releases: load.releases, ..Receipt::default() };
        Ok(DiskAnswer::Report(receipt))
    }

    /// The address of another process that serves the report's disk, such as the original of a copied
    /// directory. A process at the same address is taken to have ended, until it reports again.
    fn rival<'a>(&'a self, state: &'a Namespace, report: &Report) -> Option<&'a str> {
        let id = report.id;
        if state.disk_state(id)? == DiskState::Restarting
            || self.reports.silent_ms(id) > TAKEOVER_MS
        {
            return None;
        }
        let address = match self.processes.get(&id) {
            Some(process) if process.instance == report.instance => return None,
            Some(process) if process.has_returned => return Some(&process.address),
            Some(process) => &process.address,
            None => &state.servers.all().get(&id).filter(|server| server.is_up)?.address,
        };
        (*address != report.heartbeat.server.address).then_some(address)
    }

    pub(crate) fn space(&self, state: &Namespace) -> Space {
        let describe = |(&id, server): (&NodeId, &Server)| {
            let (profile, load) = (state.servers.profile(id), state.load(id));
            let capacity_bytes = profile.map_or(0, |profile| profile.capacity_bytes);
            let reported = self.processes.get(&id).map_or(u64::MAX, |last| last.available_bytes);
            let available_bytes = capacity_bytes.saturating_sub(load.bytes).min(reported);
            let space = ServerSpace {
                server: server.clone(),
                is_disk: state.servers.is_disk(id),
                profile: profile.cloned(),
                state: self.lifecycle(id),
                load,
                available_bytes: if server.is_up && !server.is_full { available_bytes } else { 0 },
                damaged: self.reports.damaged.get(&id).map_or(0, |damaged| damaged.len() as u64),
            };
            (id, space)
        };
        Space { servers: state.servers.all().iter().map(describe).collect() }
    }

    fn lifecycle(&self, id: NodeId) -> DiskState {
        if self.is_removed(id) {
            DiskState::Removed
        } else if self.reports.roster.draining.contains(&id) {
            DiskState::Draining
        } else if self.reports.is_restarting(id) {
            DiskState::Restarting
        } else {
            DiskState::Active
        }
    }
}
