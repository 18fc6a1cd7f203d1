//! The relay: the process that holds the clients' connections and the standard streams, whichever
//! replica is live. The guest outlives it, and a new relay can replace it at any time.

mod clients;
mod close;
mod console;
mod launch;
mod open;
mod settings;

use std::net::SocketAddr;
use std::time::Duration;

use synod_io::driver::{Action, Driver};
use synod_vm_core::{
    Event, Inbound, Message, Notice, Outbound, Outcome, Request, Standing, StreamId, Vm,
};
use tokio::process::Child;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::control::{Command, Report};
use crate::folders::{self, Writer};
use crate::mesh::{Inbox, Mesh, MeshEvent};
use crate::restart::Election;
use crate::timer::{Alarm, until};
use crate::wire::{Connection, Hello, LinkEvent, LinkMessage};
use crate::{Home, Result, Ticket};
use clients::{Accepted, Clients, MAX_CONNECTIONS};
use console::Console;
pub(crate) use launch::spawn_local;
pub use launch::{TICKET, backoff, launch};
pub use open::{Plan, Ports, Replicas};
pub use settings::Settings;

/// Time for a guest to notice that it is switched off, and for the backup to reach the end after
/// the guest has.
const GRACE: Duration = Duration::from_secs(5);
/// Consecutive rounds without a replica that has the guest, after which the guest counts as lost.
const LOST_ROUNDS: u32 = 5;
/// Minimum time between two warnings that the relay is full.
const FULL_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A relay that listens.
pub struct Relay {
    ticket: Ticket,
    driver: Driver<Vm>,
    mesh: Mesh,
    /// The process of the first primary, if this relay has started it. Primaries start the others.
    first_replica: Option<Child>,
    clients: Clients,
    console: Console,
    /// `None` if the guest's folders belong to another host.
    host: Option<Writer>,
    /// The choice of the first primary of a restart, until there is one.
    election: Option<Election>,
    queues: Queues,
    /// Whether the guest has switched to this relay.
    is_attached: bool,
    has_seen_replica: bool,
    has_had_primary: bool,
    /// Whether the guest may have changed its folders.
    has_started: bool,
    /// False until the machine has its first backup, which is no news.
    announces_backups: bool,
    deserted_rounds: u32,
    /// The time of the last warning that the relay is full.
    warned_at: Option<Instant>,
    /// Whether a stop gives up the guest's state. A relay that finishes the stop of another does not
    /// know that, so it keeps the state.
    gives_up_state: bool,
    outcome: Option<Outcome>,
    /// The deadline of the shutdown, once it has begun.
    deadline: Option<Instant>,
    failure: Option<Failure>,
}

struct Queues {
    inbox: Inbox,
    inputs: mpsc::Receiver<Inbound>,
    clients: mpsc::Receiver<Accepted>,
    warnings: mpsc::Receiver<String>,
}

/// The reason why a relay ends without the guest's outcome.
enum Failure {
    Lost,
    /// The user has ended a restart that was waiting for logs.
    Cancelled,
    /// A newer relay serves the guest.
    Replaced(String),
}

impl Relay {
    /// The addresses to which the guest's clients connect.
    pub fn listeners(&self) -> &[SocketAddr] {
        self.mesh.own.listeners.as_deref().unwrap_or_default()
    }

    pub fn ticket(&self) -> &Ticket {
        &self.ticket
    }

    /// The machine's directory on this host.
    pub fn home(&self) -> &Home {
        &self.mesh.home
    }

    /// Makes the stop of [`serve`](Self::serve) give up the guest's state, as [`Command::Stop`] does.
    pub fn give_up_state_on_stop(&mut self) {
        self.gives_up_state = true;
    }

    /// Serves the machine until its guest has ended and its folders are written. When `stop`
    /// returns, the machine is switched off. When it returns again, the relay stops waiting.
    ///
    /// If the future is dropped, only the relay ends, and the guest continues.
    pub async fn serve(mut self, mut stop: impl AsyncFnMut()) -> Result<Outcome> {
        let mut tick = Alarm::new();
        while !self.is_over() {
            tokio::select! {
                Some(event) = self.queues.inbox.links.recv() => self.on_link_event(event),
                Some(input) = self.queues.inputs.recv() => self.on_input(input),
                Some(line) = self.queues.warnings.recv() => self.console.print_notice(&line),
                Some(client) = self.queues.clients.recv() => {
                    self.driver.request(Request::Input(self.clients.add(client)));
                }
                Some(event) = self.queues.inbox.mesh.recv() => self.on_mesh_event(event),
                () = tick.until(self.driver.next_timer()) => drop(self.driver.fire_timer()),
                () = until(self.deadline) => {}
                () = stop() => match self.deadline {
                    Some(_) => break,
                    None => self.stop(),
                },
            }
            while let Ok(event) = self.queues.inbox.links.try_recv() {
                self.on_link_event(event);
            }
            while let Ok(input) = self.queues.inputs.try_recv() {
                self.on_input(input);
            }
            self.flush();
        }
        self.close(stop).await
    }

    fn on_input(&mut self, input: Inbound) {
        // The shutdown waits while the folders are written.
        if let (Some(deadline), Inbound::Data(StreamId::CHANGES, _)) = (&mut self.deadline, &input)
        {
            *deadline = Instant::now() + GRACE;
        }
        self.driver.request(Request::Input(input));
    }

    fn flush(&mut self) {
        let mut actions = self.driver.flush();
        // Performing an action may give the engine more to do.
        while !actions.is_empty() {
            actions.into_iter().for_each(|action| self.perform(action));
            self.clients.flush().for_each(|credit| self.driver.request(Request::Input(credit)));
            actions = self.driver.flush();
        }
        self.mesh.flush();
    }

    /// Whether the run is over. After the guest ends, the backup must reach the same end, so that
    /// the final state is compared too.
    fn is_over(&self) -> bool {
        let is_confirmed = || self.report().backup().is_none_or(|backup| backup.status.has_ended);
        let is_late = self.deadline.is_some_and(|deadline| deadline <= Instant::now());
        self.failure.is_some() || is_late || self.outcome.is_some() && is_confirmed()
    }

    fn stop(&mut self) {
        // A signal cannot be refused.
        if let Some(why) = self.report().primary().and_then(|primary| primary.status.log_stop) {
            self.console.print_notice(&format!(
                "warning: the guest's latest memory is lost, because {why}"
            ));
        }
        self.driver.request(Request::Input(Inbound::Stop));
        self.deadline.get_or_insert(Instant::now() + GRACE);
    }

    fn on_mesh_event(&mut self, event: MeshEvent) {
        if matches!(event, MeshEvent::Round) {
            self.watch();
            self.elect();
            self.report_conditions();
        }
        if let Some((Hello::Command(command), connection)) =
            self.mesh.handle(&mut self.driver, event)
        {
            self.on_command(command, connection);
        }
    }

    fn report_conditions(&mut self) {
        let is_full = self.clients.is_full();
        self.mesh.update_condition(|condition| condition.is_full = is_full);
        if is_full && self.warned_at.is_none_or(|time| time.elapsed() > FULL_WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            let line = format!(
                "the relay is full: it has {MAX_CONNECTIONS} clients, and further ones wait"
            );
            self.console.print_notice(&line);
        }
        self.mesh.news.drain(..).for_each(|line| self.console.print_notice(&line));
    }

    /// Notices when no replica has the guest any more.
    fn watch(&mut self) {
        let has_exited = self.first_replica.as_mut().map(Child::try_wait);
        self.has_had_primary |= matches!(has_exited, Some(Ok(Some(_))));
        // Without its chosen replica a restart cannot go on, because no second one is appointed.
        let chosen = self.election.as_ref().and_then(|election| election.chosen.as_ref());
        let has_lost_chosen =
            chosen.is_some_and(|(replica, _)| self.mesh.contact(*replica).is_none());
        let is_deserted = has_lost_chosen
            || self.has_had_primary && self.mesh.has_only_spares(self.driver.engine());
        self.deserted_rounds = if is_deserted { self.deserted_rounds + 1 } else { 0 };
        if self.deserted_rounds >= LOST_ROUNDS {
            self.failure.get_or_insert(Failure::Lost);
        }
    }

    /// Advances a restart's choice of the first primary.
    fn elect(&mut self) {
        let Some(election) = &mut self.election else { return };
        if election.chosen.is_none() {
            self.mesh.broadcast(&LinkMessage::Survey);
            let linked: Vec<_> = self.mesh.linked().map(|contact| contact.id).collect();
            election.round(&linked).inspect(|line| self.console.print_notice(line));
        }
        // This is repeated, because the link may be replaced before the appointment.
        if let Some((replica, log)) = &election.chosen {
            self.mesh.push(*replica, &LinkMessage::Chosen(log.clone()));
        }
    }

    fn on_link_event(&mut self, event: LinkEvent) {
        let from = event.from;
        // This precedes the appointment of the first primary, so no state exists without the record.
        if !std::mem::replace(&mut self.has_seen_replica, true)
            && let Err(error) = self.mesh.home.note_started()
        {
            self.console.print_notice(&error.to_string());
        }
        // The engine appoints the first spare that reports, so a restart hides the others.
        if let Some(election) = &self.election
            && let Some(LinkMessage::Engine(Message::Status(status))) = &event.message
        {
            if election.chosen.as_ref().is_none_or(|(replica, _)| *replica != from) {
                return;
            }
            if matches!(status.standing, Standing::Primary { .. }) {
                self.election = None;
                folders::forget_written_entries(&self.mesh.home);
            }
        }
        match (self.mesh.receive(&mut self.driver, event), &mut self.election) {
            (Some(LinkMessage::Warning(line)), _) => self.console.print_notice(&line),
            (Some(LinkMessage::Stored(logs)), Some(election)) => election.report(from, logs),
            _ => {}
        }
        if !self.has_started {
            for (_, status) in self.driver.engine().replicas() {
                self.has_had_primary |= status.standing != Standing::Spare;
                self.has_started |= match status.standing {
                    Standing::Primary { .. } => !self.mesh.welcome.config.replicated,
                    standing => standing == Standing::Backup,
                } || status.position.entries > 0;
            }
        }
    }

    fn perform(&mut self, action: Action<Vm>) {
        match action {
            Action::Send(to, message) => self.mesh.send(to, message),
            Action::Emit(Event::Output(output)) => self.deliver(output),
            Action::Emit(Event::Notice(from, notice)) => {
                if self.announces_backups || notice != Notice::Protects {
                    self.console.print_notice(&format!("replica {} {notice}", from.0));
                }
                self.announces_backups |= matches!(notice, Notice::Protects | Notice::Live);
            }
            Action::Emit(Event::Halted(why)) => self.failure = Some(Failure::Replaced(why)),
            Action::Emit(_) | Action::StartTask(..) | Action::AbortTask(_) => {
                unreachable!("the relay has no such effect")
            }
        }
    }

    fn deliver(&mut self, output: Outbound) {
        match output {
            Outbound::Data(stream @ (StreamId::STDOUT | StreamId::STDERR), data) => {
                self.console.print(stream, data);
            }
            Outbound::Data(StreamId::CHANGES, data) => {
                match &self.host {
                    Some(writer) => writer.receive(data),
                    None => self.driver.request(Request::Input(Inbound::Broken(StreamId::CHANGES))),
                }
                self.deadline = self.deadline.map(|_| Instant::now() + GRACE);
            }
            Outbound::Credit(StreamId::STDIN, bytes) => self.console.credit(bytes),
            Outbound::Data(id, _)
            | Outbound::End(id)
            | Outbound::Close(id)
            | Outbound::Credit(id, _) => self.clients.perform(id, output),
            Outbound::Attached(_) => self.is_attached = true,
            Outbound::Exit(outcome) => {
                // The last changes went to an earlier relay, which may not have written them.
                if !self.is_attached && !self.mesh.welcome.image.setup.folders.is_empty() {
                    self.host = None;
                }
                (self.outcome, self.deadline) = (Some(outcome), Some(Instant::now() + GRACE));
            }
            _ => {}
        }
    }

    fn on_command(&mut self, command: Command, connection: Connection) {
        let report = self.report();
        let reply = match command {
            Command::Attach => return self.console.attach(connection, Ok(report)),
            Command::StopAndKeep if report.objection_to_stop().is_some() => {
                Err(report.objection_to_stop().unwrap_or_default())
            }
            // The user gives up one host's state. The other hosts decide for themselves.
            Command::Stop if report.is_waiting_restart() => {
                self.failure = Some(Failure::Cancelled);
                Ok(report)
            }
            Command::Stop | Command::StopAndKeep => {
                self.gives_up_state = matches!(command, Command::Stop);
                self.stop();
                Ok(report)
            }
            _ => self.mesh.command(&mut self.driver, command).map(|_| report),
        };
        connection.answer(&reply);
    }

    fn report(&self) -> Report {
        let restart_waits_because = self.election.as_ref().and_then(Election::waits_because);
        Report {
            connections: self.clients.count(),
            restart_waits_because,
            ..self.mesh.report(self.driver.engine())
        }
    }
}
