//! The services that every member offers to outsiders: admission, reports and commands.

use std::io;
use std::net::SocketAddr;

use synod_engine::{Engine, Input, NodeId};
use synod_io::driver::Driver;
use synod_vm_core::{Message, Request, Standing, Status, Vm};
use tokio::time::timeout;

use super::{Condition, Mesh};
use crate::address::Address;
use crate::arbiter::Route;
use crate::control::{self, Command, Replica, Reply, Report};
use crate::wire::{Admission, Connection, Contact, Hello, LinkMessage, TIMEOUT, Welcome, put};
use crate::{Error, Result, Ticket};

/// The halt reason of a replica that the user has killed.
const KILLED: &str = "the user has killed it";

/// The result of joining a machine.
pub(crate) struct Admitted {
    /// The welcome, with the new member's id.
    pub(crate) welcome: Welcome,
    pub(crate) contacts: Vec<Contact>,
    /// This host's address on the way to the member that admitted it.
    pub(crate) local: SocketAddr,
    /// Whether the guest has a primary already.
    pub(crate) is_live: bool,
}

/// Finds a member of the machine, and has it admit this process.
pub(crate) async fn join(ticket: &Ticket) -> Result<Admitted> {
    let control::Found { address, report } = control::find(&ticket.with_known_members()).await?;
    let (route, is_live) = (Route::of(ticket.key)?, report.primary().is_some());
    let joined = async {
        let mut connection = Connection::open(address, ticket.key, Hello::Join).await?;
        let admission = timeout(TIMEOUT, connection.reader.receive::<Admission>()).await??;
        let Admission { id, mut contacts, run, arbiter } = admission;
        route.add(&arbiter);
        let welcome = connection.reader.receive_steadily::<Welcome>().await?;
        // The first contact is the member that answers, and this address is known to reach it.
        contacts.iter_mut().take(1).for_each(|contact| contact.address = address);
        let welcome = Welcome { id, run, ..welcome };
        io::Result::Ok(Admitted { welcome, contacts, local: connection.local, is_live })
    };
    joined.await.map_err(|error| Error::Halted(format!("cannot join at {address}: {error}")))
}

impl Mesh {
    /// Gives a newcomer the next id. It opens its links once it is ready.
    pub(super) fn admit(&mut self, mut connection: Connection) {
        self.highest_id.0 += 1;
        let others = self.peers.values().map(|peer| &peer.contact);
        let contacts = [&self.own].into_iter().chain(others).cloned().collect();
        let welcome = self.welcome.clone();
        let arbiter =
            Route::of(self.key).map(|route| route.members(welcome.machine)).unwrap_or_default();
        let admission =
            Admission { id: self.highest_id, contacts, run: welcome.run.clone(), arbiter };
        self.broadcast(&self.gossip());
        tokio::spawn(async move {
            connection.writer.send(&admission).await?;
            // Encoding a large image on this thread would delay heartbeats.
            let encoded = synod_io::task::spawn_blocking(move || {
                let mut bytes = Vec::new();
                put(&*welcome, &mut bytes);
                bytes
            });
            connection.writer.send_encoded(&encoded.await?).await
        });
    }

    /// The machine as this member sees it. Replicas that have lost their role are left out.
    pub(crate) fn report(&self, engine: &Vm) -> Report {
        let describe = |(id, status): (NodeId, Status)| {
            let Contact { address, pid, .. } = *self.contact(id)?;
            Some(Replica { id: id.0, address, pid, status })
        };
        let members = engine.members().chain([(self.own.id, engine.view())]).filter_map(describe);
        let (relays, mut replicas): (Vec<_>, Vec<_>) =
            members.partition(|member| member.status.standing == Standing::Relay);
        let pairs = replicas.iter().filter_map(|replica| match replica.status.standing {
            Standing::Primary { epoch, follower, .. } => Some((epoch, replica.id, follower)),
            _ => None,
        });
        let pair = pairs.max();
        replicas.retain(|replica| match (replica.status.standing, pair) {
            (Standing::Primary { .. }, Some((_, primary, _))) => replica.id == primary,
            (Standing::Backup, Some((_, _, follower))) => follower == Some(NodeId(replica.id)),
            (standing, _) => standing != Standing::Halted,
        });
        let relay = relays.into_iter().max_by_key(|relay| relay.id);
        let listeners = relay.and_then(|relay| self.contact(NodeId(relay.id))?.listeners.clone());
        let remarks = replicas.iter().flat_map(|replica| {
            let condition = self.condition_of(NodeId(replica.id));
            let no_room = condition.filter(|own| own.is_full).map(|_| control::NO_ROOM.to_owned());
            let remarks = condition.into_iter().flat_map(Condition::remarks).cloned();
            remarks.chain(no_room).map(|remark| (replica.id, remark))
        });
        let of_relay = relay.and_then(|relay| self.condition_of(NodeId(relay.id)));
        Report {
            remarks: remarks.collect(),
            is_restart: self.welcome.restart.is_some(),
            is_replicated: self.welcome.config.replicated,
            is_relay_full: of_relay.is_some_and(|condition| condition.is_full),
            arbiter: self.welcome.arbiter.clone(),
            pid: self.own.pid,
            member: self.own.id.0,
            name: self.welcome.name.clone(),
            relay,
            listeners: self
                .welcome
                .address
                .as_ref()
                .map(Address::listeners)
                .or(listeners)
                .unwrap_or_default(),
            address: self.welcome.address.clone(),
            connections: 0,
            replicas,
            has_had_primary: self.has_had_primary || pair.is_some(),
            has_own_address: self.welcome.config.has_own_address,
            is_primary_cut_off: false,
            is_backup_cut_off: false,
            run: self.own.run,
            restart_waits_because: None,
        }
    }

    /// Carries out a command that concerns the replicas, and returns the report from before it.
    pub(crate) fn command(&mut self, driver: &mut Driver<Vm>, command: Command) -> Reply {
        let report = self.report(driver.engine());
        let pair = report.primary().zip(report.backup());
        let pair = pair.map(|(primary, backup)| (NodeId(primary.id), NodeId(backup.id)));
        let pair = pair.ok_or("has no backup that is ready to take over");
        let (to, message) = match command {
            Command::Report => return Ok(report),
            Command::Move | Command::ForcedMove => {
                (pair?.1, LinkMessage::Engine(Message::TakeOver))
            }
            Command::KillPrimary => (pair?.0, LinkMessage::Kill),
            Command::KillBackup => (pair?.1, LinkMessage::Kill),
            Command::Stop | Command::StopAndKeep | Command::Attach => {
                return Err("has no relay that answers".into());
            }
        };
        if let Some(why) = report.backup().and_then(|backup| objection(command, backup.status)) {
            return Err(why);
        }
        match message {
            _ if to != self.own.id => self.push(to, &message),
            LinkMessage::Engine(message) => driver.step(Input::Message { from: to, message }),
            _ => Self::kill(driver),
        }
        Ok(report)
    }

    /// Halts this member for the user.
    pub(crate) fn kill(driver: &mut Driver<Vm>) {
        driver.request(Request::Halt(KILLED.into()));
    }
}

/// The reason to refuse a move to a backup with this status. The old primary halts after a move, so
/// the backup must be able to serve and to bring up a backup of its own.
fn objection(command: Command, backup: Status) -> Option<String> {
    if !matches!(command, Command::Move | Command::ForcedMove) {
        return None;
    }
    let interface = backup.health.interface.map(|fault| fault.to_string());
    if let Some(fault) = interface.or(backup.health.arbiter.map(|fault| fault.to_string())) {
        return Some(format!("cannot move, because its backup {fault}"));
    }
    let stop = backup.log_stop.filter(|_| matches!(command, Command::Move))?;
    Some(format!(
        "would have no backup after a move, and could get none, because {stop}; --force moves it anyway"
    ))
}
