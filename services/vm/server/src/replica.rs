//! A replica: a process that becomes a primary or a backup. A replica that stops never rejoins: a
//! new process replaces it.

mod address;
mod boot;
mod channel;
mod health;
mod heartbeats;
mod local;
mod recorder;
mod resume;
mod startup;
mod storage;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::{Engine, Input, NodeId, SmallMap, TaskId, To};
use synod_io::driver::{Action, Driver};
use synod_vm_core::{Done, Event, Message, Order, Position, Request, Standing, Task, Vm};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::address::Front;
use crate::arbiter::{Claims, Fault, Members};
use crate::engine::Program;
use crate::log::{Log, Role, remove_if_unused};
use crate::mesh::{Inbox, Mesh, MeshEvent};
use crate::restart::Summary;
use crate::timer::Alarm;
use crate::wire::{Closure, Hello, LinkEvent, LinkMessage, Welcome};
use crate::{Error, Result};
use boot::Peer;
use channel::Channel;
use heartbeats::Heartbeats;
use local::Local;
use recorder::Recorder;
use resume::OldLogs;
pub use startup::{Place, serve};

/// Maximum delay before a running guest's progress is fetched. Short on a primary, because clients
/// wait for it.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const BACKUP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Rounds after which a spare that reaches neither a primary nor a relay ends. Its successor
/// searches again.
const ISOLATED_ROUNDS: u32 = 100;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The guest has succeeded or was killed, and its folders are written. The stored log is no
    /// longer needed.
    Saved,
    /// The guest was stopped, has failed or is lost, or its folders are not written. The stored
    /// log may be the last copy of the guest's state.
    Disconnected,
}

/// The state that the tasks of a replica share.
struct Context {
    key: u128,
    /// The random name under which this replica claims epochs and stores its roles. Its id is not
    /// unique: every restart assigns ids from the beginning.
    claimant: NodeId,
    welcome: Arc<Welcome>,
    claims: Claims,
    program: Program,
    log: PathBuf,
    /// Cloned for each new backup until it has caught up. The log is not cut while a clone exists.
    log_readers: Arc<()>,
    channel: Arc<Channel>,
    heartbeat_port: u16,
    task_events: mpsc::Sender<TaskEvent>,
}

enum TaskEvent {
    Booted {
        log: Log,
        position: Position,
        peer: Option<Peer>,
    },
    Greeted(Peer),
    /// The stored logs on this host were read, for a restart.
    Surveyed(Vec<Summary>),
    /// The stored log lacks entries that this new backup needs.
    Unreadable(NodeId),
    /// A claim was rehearsed.
    Rehearsed(std::result::Result<Members, Fault>),
    Done(Done),
    Failed(Error),
}

struct Replica {
    context: Arc<Context>,
    driver: Driver<Vm>,
    mesh: Mesh,
    /// `Some` if the machine runs on one host.
    local: Option<Local>,
    /// `Some` if the guest has its own address.
    front: Option<Front>,
    heartbeats: Heartbeats,
    /// Consecutive rounds as a spare that reaches neither a primary nor a relay.
    isolated_rounds: u32,
    /// The stored log, once the guest has started.
    recorder: Option<Recorder>,
    old_logs: OldLogs,
    /// The log that the relay of a restart has chosen for this replica.
    chosen_log: Option<Summary>,
    /// The clones of [`Context::log_readers`], by backup.
    log_readers: SmallMap<NodeId, Arc<()>>,
    /// The replica's result, once it has ended. `Ok` if the whole machine has ended.
    end: Option<Result<Closure>>,
}

impl Replica {
    async fn serve(
        mut self,
        mut inbox: Inbox,
        mut finished: mpsc::Receiver<TaskEvent>,
    ) -> Result<Closure> {
        self.begin_rehearsals();
        self.check_interface();
        let channel = self.context.channel.clone();
        let (mut poll_timer, mut is_polling) = (Box::pin(sleep(Duration::ZERO)), false);
        let mut tick = Alarm::new();
        let end = loop {
            self.driver.flush().into_iter().for_each(|action| self.perform(action));
            self.mesh.flush();
            self.flush_front();
            // Clients wait for the messages above, and a woken guest may take this thread's core.
            channel.wake();
            if let Some(end) = self.end.take() {
                break end;
            }
            let mut must_fetch = false;
            tokio::select! {
                Some(event) = inbox.links.recv() => {
                    self.on_link_event(event);
                    while let Ok(event) = inbox.links.try_recv() {
                        self.on_link_event(event);
                    }
                }
                from = self.heartbeats.receive() => {
                    let message = Some(LinkMessage::Engine(Message::Heartbeat));
                    self.on_link_event(LinkEvent { from, serial: None, message });
                }
                () = address::receive(self.front.as_mut(), self.driver.engine().view().is_claiming) => {}
                Some(event) = inbox.mesh.recv() => self.on_mesh_event(event),
                Some(event) = finished.recv() => self.on_task_event(event),
                () = tick.until(self.driver.next_timer()) => {
                    self.driver.fire_timer();
                    self.recorder.iter_mut().for_each(Recorder::begin_cut);
                }
                () = channel.progressed.notified(), if self.recorder.is_some() => must_fetch = true,
                () = &mut poll_timer, if is_polling => must_fetch = true,
            }
            if must_fetch {
                is_polling = self.fetch_progress();
                let is_live =
                    matches!(self.driver.engine().view().standing, Standing::Primary { .. });
                poll_timer.as_mut().reset(
                    Instant::now() + if is_live { POLL_INTERVAL } else { BACKUP_POLL_INTERVAL },
                );
            }
        };
        drop(inbox);
        self.close(end).await
    }

    async fn close(self, end: Result<Closure>) -> Result<Closure> {
        if let (Ok(_), Some(local)) = (&end, self.local) {
            local.close().await;
            local::remove_other_logs(&self.mesh);
        }
        // The end is passed on, because the relay may not reach every replica. The peer need not
        // wait for the disk.
        let last = end.as_ref().ok().cloned().map(LinkMessage::End);
        self.mesh.close(last).await;
        let closed = self.recorder.map_or(Ok(()), Recorder::close);
        end.and_then(|end| if end == Closure::Saved { Ok(end) } else { closed.map(|()| end) })
    }

    /// Fetches the guest's stored progress. Returns whether there was any.
    fn fetch_progress(&mut self) -> bool {
        let recorder = self.recorder.as_mut().expect("the guest has started");
        let (progress, log_stop) = (recorder.fetch(), recorder.stop_reason());
        for warning in std::mem::take(&mut recorder.warnings) {
            self.warn(&warning);
            self.driver.request(Request::LogStop(log_stop));
        }
        progress.map(|progress| self.driver.request(Request::Ran(progress))).is_some()
    }

    /// Records in the stored log that this replica is the primary, if it is.
    fn record_primary(&mut self) {
        if let Standing::Primary { epoch, .. } = self.driver.engine().view().standing {
            self.record_role(epoch, true);
        }
    }

    /// The stored log of a primary, or of a backup that has caught up, replaces those that earlier
    /// runs of `join` have left on this host.
    fn record_role(&mut self, epoch: u64, is_primary: bool) {
        let welcome = &self.context.welcome;
        let role = Role {
            replica: self.context.claimant.0,
            epoch: welcome.stored_epoch(epoch),
            is_primary,
        };
        let Some(recorder) = &mut self.recorder else { return };
        // After a forced restart, the old logs may hold more than the new one.
        if recorder.set_role(role).is_none()
            && welcome.restart.is_none_or(|restart| !restart.is_forced)
        {
            let (home, key, machine) = (self.mesh.home.clone(), self.context.key, welcome.machine);
            synod_io::task::spawn_blocking(move || {
                home.reclaim(machine);
                home.joined_logs(key).iter().for_each(|log| remove_if_unused(log));
            });
        }
    }

    /// Has the relay print a sentence about this replica.
    fn warn(&mut self, sentence: &str) {
        let line = format!("replica {} {sentence}", self.context.welcome.id.0);
        self.mesh.broadcast(&LinkMessage::Warning(line));
    }

    fn on_link_event(&mut self, event: LinkEvent) {
        if let Some(LinkMessage::Engine(Message::Ack { protects: true, .. })) = event.message
            && self.log_readers.remove(&event.from).is_some()
        {
            self.context.channel.log_time();
        }
        if let Some(LinkMessage::Engine(Message::Log { epoch: Some(epoch), .. })) = event.message {
            self.record_role(epoch, false);
        }
        match self.mesh.receive(&mut self.driver, event) {
            Some(LinkMessage::Survey) => self.old_logs.report(&self.context, &mut self.mesh),
            Some(LinkMessage::Chosen(log)) => self.chosen_log = Some(log),
            Some(LinkMessage::End(Closure::Saved)) => self.end = Some(Ok(Closure::Saved)),
            Some(LinkMessage::End(closure)) => drop(self.end.get_or_insert(Ok(closure))),
            Some(LinkMessage::Kill) => Mesh::kill(&mut self.driver),
            _ => {}
        }
    }

    fn on_mesh_event(&mut self, event: MeshEvent) {
        if matches!(event, MeshEvent::Round) {
            self.round();
        }
        match self.mesh.handle(&mut self.driver, event) {
            Some((Hello::Command(command), connection)) => {
                // The answer must leave before the command does: a backup that takes over kills
                // this process.
                connection.answer(&self.mesh.command(&mut self.driver, command));
            }
            Some((hello, connection)) => {
                tokio::spawn(boot::welcome(self.context.clone(), hello, connection));
            }
            None => {}
        }
    }

    /// The periodic work that does not concern the engine.
    fn round(&mut self) {
        self.check_interface();
        self.check_room();
        self.print_news();
        self.heartbeats.retain(|peer| self.mesh.has_channel(peer));
        self.log_readers.retain(|peer, _| self.mesh.has_channel(*peer));
        let (standing, report) =
            (self.driver.engine().view().standing, self.mesh.report(self.driver.engine()));
        let is_isolated =
            standing == Standing::Spare && report.primary().is_none() && report.relay.is_none();
        self.isolated_rounds = if is_isolated { self.isolated_rounds + 1 } else { 0 };
        if self.isolated_rounds > ISOLATED_ROUNDS {
            self.driver.request(Request::Halt("it reaches neither a primary nor a relay".into()));
        }
        if let Some(local) = &mut self.local {
            local.maintain(&mut self.mesh, &mut self.driver);
            if local.is_orphaned(&self.mesh) {
                self.end = Some(Ok(Closure::Lost));
            }
        }
    }

    fn on_task_event(&mut self, event: TaskEvent) {
        match event {
            TaskEvent::Booted { log, position, peer } => {
                self.recorder = Some(Recorder::new(self.context.clone(), log));
                peer.into_iter().for_each(|peer| self.on_task_event(TaskEvent::Greeted(peer)));
                self.finish_task(Done::Booted(position));
            }
            // A new backup cannot catch up from a stopped log. It halts when its connection is dropped.
            TaskEvent::Greeted(_)
                if self.recorder.as_ref().and_then(Recorder::stop_reason).is_some() => {}
            TaskEvent::Greeted(Peer { id, connection, heartbeats, log_reader }) => {
                if log_reader.is_some() {
                    self.recorder.iter_mut().for_each(Recorder::request_cut);
                }
                self.log_readers.extend(log_reader.map(|reader| (id, reader)));
                self.heartbeats.add(id, heartbeats, &connection);
                self.mesh.open_channel(id, connection);
            }
            TaskEvent::Surveyed(logs) => self.old_logs = OldLogs::Known(logs),
            TaskEvent::Unreadable(backup) => self.mesh.close_channel(&mut self.driver, backup),
            TaskEvent::Rehearsed(result) => self.on_rehearsed(result),
            TaskEvent::Done(done) => self.finish_task(done),
            TaskEvent::Failed(error) => self.driver.request(Request::Halt(error.to_string())),
        }
    }

    /// Reports a finished task. The engine identifies tasks by their output, not by id.
    fn finish_task(&mut self, output: Done) {
        self.driver.step(Input::TaskDone { id: TaskId(0), output });
        self.record_primary();
    }

    fn perform(&mut self, action: Action<Vm>) {
        let id = self.context.welcome.id;
        match action {
            Action::Send(To::Node(to), Message::Heartbeat) => self.heartbeats.send(to),
            Action::Send(to, message) => self.mesh.send(to, message),
            Action::Emit(Event::Order(order)) => {
                let goes_live = matches!(order, Order::GoLive);
                if goes_live {
                    self.record_primary();
                    self.take_address();
                }
                self.context.channel.order(order);
                if goes_live && let Some(local) = &mut self.local {
                    local.maintain(&mut self.mesh, &mut self.driver);
                }
            }
            Action::Emit(Event::Halted(why)) => {
                self.end = Some(Err(Error::Halted(format!("replica {} halts: {why}", id.0))));
            }
            Action::Emit(event) => {
                self.front.as_mut().expect("other events are for a relay").on_event(event);
            }
            Action::StartTask(_, task) => self.start(task),
            Action::AbortTask(_) => unreachable!("a replica aborts no task"),
        }
    }

    fn start(&mut self, task: Task) {
        let context = self.context.clone();
        let task_events = context.task_events.clone();
        match task {
            Task::Boot(primary) => {
                let contact = primary.map(|id| self.mesh.contact(id).map(|at| (id, at.address)));
                if contact == Some(None) {
                    return self.driver.request(Request::Halt("its primary has ended".into()));
                }
                let boot = boot::boot(context, contact.flatten(), self.chosen_log.clone());
                synod_io::task::spawn(async move {
                    task_events.send(boot.await.unwrap_or_else(TaskEvent::Failed)).await.ok();
                });
            }
            Task::Read(first) => {
                let Standing::Primary { follower: Some(backup), .. } =
                    self.driver.engine().view().standing
                else {
                    return;
                };
                let read = match self.recorder.as_ref().expect("the guest has started").read(first)
                {
                    Ok(entries) => TaskEvent::Done(Done::Read(first, entries)),
                    Err(_) => TaskEvent::Unreadable(backup),
                };
                tokio::spawn(async move { task_events.send(read).await.ok() });
            }
            Task::Claim(epoch) => {
                synod_io::task::spawn(async move {
                    let (id, epoch) = (context.welcome.id, context.welcome.stored_epoch(epoch));
                    let winner = context.claims.claim(epoch, context.claimant).await;
                    let winner = winner.map_err(|fault| fault.to_string());
                    // The engine only compares the winner with its own id, which is never a relay's.
                    let answer = winner
                        .map(|winner| if winner == context.claimant { id } else { Vm::RELAY });
                    task_events.send(TaskEvent::Done(Done::Claimed(answer))).await.ok();
                });
            }
        }
    }
}
