//! The master in the lab: the production state machine and duties on one node. The log is modelled:
//! an entry is committed at once, and survives a crash. Each start begins a new epoch.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Index, Outcome, Payload, StateMachine};
use synod_engine::{Instant, NodeId, Without};
use synod_fs_namespace::chunks::{Chunk, Handle};
use synod_fs_namespace::{
    Answer, Command, Done, Duty, Entry, InodeId, Maintenance, Namespace, Policy, Query, Response,
    Roster,
};
use synod_replica::Replica;

use super::MASTER;
use crate::master::{Lookup, Master};
use crate::network::{Label, MasterReply, MasterRequest};
use crate::world::{World, servers};

pub(crate) struct LoneMaster {
    replica: Replica<Master, Maintenance>,
    pub(super) epoch: Epoch,
}

impl LoneMaster {
    pub(super) fn new(rules: Without) -> Self {
        let state = Namespace::with_rules(Policy { silence_ms: 4_000, ..Policy::default() }, rules);
        Self { replica: Replica::new(Master(state), Index::ZERO), epoch: Epoch::default() }
    }

    pub(super) fn state(&self) -> &Namespace {
        &self.replica.state().0
    }

    pub(super) fn chunks(&self, file: InodeId) -> BTreeMap<u32, Chunk> {
        match self.state().read(&Query::Chunks(file, 0)) {
            Ok(Answer::Chunks((_, chunks))) => chunks,
            _ => BTreeMap::new(),
        }
    }

    pub(super) fn live_servers(&self) -> Vec<NodeId> {
        let Ok(Answer::Servers(all)) = self.state().read(&Query::Servers) else {
            unreachable!("every node lists the servers")
        };
        all.into_iter().filter(|(_, server)| server.is_up).map(|(id, _)| id).collect()
    }

    fn apply(&mut self, entry: Bytes) -> Response {
        let (index, mut response) = (self.replica.applied().next(), None);
        let batch = Batch::new(index, self.epoch, vec![Payload::Command(entry)]);
        let result = self.replica.commit(&batch, vec![(index, ())], |(), it| response = Some(it));
        let (Ok(()), Some(synod_replica::Answer::Written(Outcome::Done(response)))) =
            (result, response)
        else {
            unreachable!("the next command is applied")
        };
        response
    }
}

fn command_of(entry: &[u8]) -> Command {
    synod_codec::decode::<Entry>(entry).expect("clients send valid entries").command
}

impl World {
    /// Starts a new epoch, and runs the master's duties.
    pub(super) async fn lead(self: Rc<Self>) {
        {
            let master = &mut *self.stage().master.borrow_mut();
            master.replica = Replica::new(master.replica.state().clone(), master.replica.applied());
            master.epoch.0 += 1;
            master.replica.lead(Some(master.epoch));
        }
        self.attend();
        let members = self.servers().into_iter().collect();
        let roster = Query::Roster(Roster { is_upgraded: true, members, ..Roster::default() });
        self.stage().master.borrow_mut().replica.read(&Lookup::Query(roster));
        while let Some(next) = self.attend() {
            self.tasks.sleep(next - self.now()).await;
        }
    }

    /// Runs the due duties, and applies their proposals. Returns the time of the next duty.
    fn attend(&self) -> Option<Instant> {
        loop {
            let (mut entries, master) = (Vec::new(), &self.stage().master);
            let next = master.borrow_mut().replica.attend(self.now(), |entry| entries.push(entry));
            if entries.is_empty() {
                return next;
            }
            entries.into_iter().for_each(|entry| drop(self.apply(entry)));
        }
    }

    fn apply(&self, entry: Bytes) -> Response {
        let command = command_of(&entry);
        let response = self.stage().master.borrow_mut().apply(entry);
        if let Some(action) = self.describe(&command, &response) {
            self.narrate(format_args!("The master {action}"));
        }
        response
    }

    fn describe(&self, command: &Command, response: &Response) -> Option<String> {
        let chunk = |handle: &Handle| self.chunk_name(*handle);
        Some(match (command, response) {
            (Command::Duty(_, Duty::Begin), _) => "took over the file system from its log".into(),
            (Command::Duty(_, Duty::Register(id, server)), _) => match server.is_up {
                true => format!("received a heartbeat of server {}, and counts it as up", id.0),
                false => format!("missed the heartbeats of server {}, and counts it as down", id.0),
            },
            (_, Ok(Done::Leased(_, lease))) => format!(
                "gave out lease {} on {} for {}, with server {} as the primary",
                lease.version.0,
                chunk(&lease.handle),
                servers(&lease.chain),
                lease.chain[0].0
            ),
            (_, Ok(Done::Repairing(lease))) => {
                format!(
                    "ordered {} to be copied to {}",
                    chunk(&lease.handle),
                    servers(&lease.chain)
                )
            }
            (Command::Commit(commit), Ok(Done::Committed(handle))) => {
                format!("committed version {} of {}", commit.stamp.serial, chunk(handle))
            }
            (_, Ok(Done::Moved(handle))) => format!("recorded the new copies of {}", chunk(handle)),
            (_, Ok(Done::Written(_))) => "replied that the write had already taken effect".into(),
            (Command::Commit(commit), Err(_)) => {
                format!(
                    "refused a commit under lease {}, which is outdated",
                    commit.stamp.version.0
                )
            }
            (Command::Lease(_), Err(error)) => format!("refused a lease ({error})"),
            _ => return None,
        })
    }

    /// Sends a request to the master; `None` after the timeout.
    pub(crate) async fn call_lone_master(
        self: &Rc<Self>,
        request: MasterRequest,
        timeout: Duration,
    ) -> Option<MasterReply> {
        let label = match &request {
            MasterRequest::Write(entry) => match command_of(entry) {
                Command::Lease(_) => Label::new("lease"),
                Command::Commit(commit) => self.label("commit", commit.handle),
                _ => Label::new("command"),
            },
            MasterRequest::Read(Lookup::Query(Query::Chunks(..))) => Label::new("locate"),
            MasterRequest::Read(Lookup::Query(Query::Repairs(..))) => Label::new("heartbeat"),
            _ => Label::new("audit"),
        };
        let (world, kind) = (self.clone(), label.kind);
        let serve = async move {
            world.stage().master.borrow_mut().replica.set_time(world.now());
            let reply = match request {
                MasterRequest::Write(entry) => {
                    MasterReply::Written(Outcome::Done(world.apply(entry)))
                }
                MasterRequest::Read(lookup) => {
                    let found = world.stage().master.borrow_mut().replica.read(&lookup);
                    MasterReply::Read(Outcome::Done(found))
                }
                _ => unreachable!("clients only read and write"),
            };
            if kind == "locate" {
                world.narrate(format_args!("The master named the chunk's version and its holders"));
            }
            world.attend();
            let label = match (&reply, kind) {
                (MasterReply::Written(Outcome::Done(Err(_))), _) => "refused",
                (_, "lease") => "granted",
                (_, "locate") => "holders",
                (_, "heartbeat" | "audit") => kind,
                _ => "committed",
            };
            (Label::new(label), reply)
        };
        self.exchange((MASTER, label), timeout, serve).await
    }
}
