//! The supervisor's loop: starts and ends the relay and the replica of one host.

use std::ffi::OsString;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use synod_vm_core::Outcome;
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::decision::{Decision, Survey};
use super::presence::{self, Member, Presence, Stage};
use super::relay_watch::RelayWatch;
use super::{FORCE, Group, SUPERVISOR, TASK, Task, has_request, waits_for_owner};
use crate::control::Report;
use crate::relay::{Settings, backoff, launch};
use crate::wire::Welcome;
use crate::{Error, Home, Result, Ticket, remove_log};

/// Interval between rounds until this host takes part in a live guest, and afterwards.
pub(super) const SEARCH_INTERVAL: Duration = Duration::from_millis(250);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// A child that has run for this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// The time for which a relay that reaches no replica is kept. Its clients survive a short partition.
const IDLE_RELAY_TIME: Duration = Duration::from_secs(30);
/// Maximum wait for the relay to write the folders after the guest has ended.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(600);

/// The place of one child process, which is restarted with a backoff.
#[derive(Default)]
struct Slot {
    child: Option<(Child, Instant)>,
    failures: u32,
    not_before: Option<Instant>,
}

impl Slot {
    fn is_backing_off(&self) -> bool {
        self.not_before.is_some_and(|time| Instant::now() < time)
    }

    fn is_free(&self) -> bool {
        self.child.is_none() && !self.is_backing_off()
    }

    fn holds(&self, member: &Member) -> bool {
        self.child.as_ref().is_some_and(|(child, _)| child.id() == Some(member.pid))
    }

    fn start(&mut self, command: &mut Command) -> Result<()> {
        let child =
            command.env(SUPERVISOR, std::process::id().to_string()).kill_on_drop(true).spawn();
        let child =
            child.map_err(|error| Error::Halted(format!("cannot start a process: {error}")))?;
        self.child = Some((child, Instant::now()));
        Ok(())
    }

    /// Returns the child's status once, after it has exited by itself.
    fn reap(&mut self) -> Option<ExitStatus> {
        let (child, began) = self.child.as_mut()?;
        let status = child.try_wait().ok()??;
        self.failures = if began.elapsed() > STABLE_AFTER { 0 } else { self.failures + 1 };
        (self.child, self.not_before) = (None, Some(Instant::now() + backoff(self.failures)));
        Some(status)
    }

    async fn kill(&mut self) {
        if let Some((mut child, _)) = self.child.take() {
            child.kill().await.ok();
        }
    }
}

struct Supervisor<'a> {
    group: &'a Group,
    replica_command: &'a [OsString],
    relay_command: &'a [OsString],
    /// The stored log of this supervisor's replicas.
    log: PathBuf,
    replica: Slot,
    relay: Slot,
    /// The task of the last relay.
    task: Option<Task>,
    /// The end that the home had when this supervisor started, until the home has had another state.
    /// Only a later end makes the supervisor exit.
    old_end: Option<(Option<Outcome>, bool)>,
    /// The last time at which this host reached a guest.
    saw_guest_at: Instant,
    relay_watch: RelayWatch,
    presence: watch::Sender<Presence>,
    notify: fn(&str),
    last_notice: String,
}

/// The guest's outcome and whether it is stopped, if this host knows that it has ended.
fn end_of(home: &Home) -> Option<(Option<Outcome>, bool)> {
    home.has_ended().then(|| (home.outcome(), home.is_stopped()))
}

impl Group {
    /// Keeps the guest running until it has exited or was stopped; the home then has its outcome.
    /// The caller holds the
    /// [lock](Self::lock). The commands start a replica and a relay, and `notify` prints a line for
    /// the user. Dropping the future ends this host's part, and the guest continues elsewhere.
    pub async fn supervise(
        &self,
        replica_command: &[OsString],
        relay_command: &[OsString],
        notify: fn(&str),
    ) -> Result<()> {
        let listener = TcpListener::bind(self.own).await;
        let listener = listener
            .map_err(|error| Error::Address(format!("cannot listen on {}: {error}", self.own)))?;
        // Another host must never take this one for empty.
        let (presence, latest) =
            watch::channel(Presence { has_logs: !self.logs().is_empty(), ..Presence::default() });
        let mut supervisor = Supervisor {
            group: self,
            replica_command,
            relay_command,
            log: Home::joined_log_for(&self.ticket)?,
            replica: Slot::default(),
            relay: Slot::default(),
            task: None,
            old_end: end_of(&self.home()),
            saw_guest_at: Instant::now(),
            relay_watch: RelayWatch::default(),
            presence,
            notify,
            last_notice: String::new(),
        };
        tokio::select! {
            end = supervisor.run() => end,
            () = presence::serve(listener, self.ticket.key, latest) => unreachable!("the listener never ends"),
        }
    }
}

impl Supervisor<'_> {
    async fn run(&mut self) -> Result<()> {
        loop {
            self.relay.reap();
            let exit = self.replica.reap();
            // A replica succeeds only if no host needs the logs any more.
            let is_saved = exit.is_some_and(|status| status.success());
            let end = end_of(&self.group.home());
            self.old_end.take_if(|old| end.as_ref() != Some(old));
            if is_saved || end.is_some() && self.old_end.is_none() && self.replica.child.is_none() {
                return self.close(is_saved).await;
            }
            let is_settled = self.round().await?;
            sleep(if is_settled { WATCH_INTERVAL } else { SEARCH_INTERVAL }).await;
        }
    }

    async fn close(&mut self, is_saved: bool) -> Result<()> {
        if let Some((relay, _)) = &mut self.relay.child {
            timeout(CLOSE_TIMEOUT, relay.wait()).await.ok();
        }
        let home = self.group.home();
        if is_saved {
            self.group.logs().iter().for_each(|log| remove_log(log));
        }
        if home.is_stopped() {
            self.announce("was stopped, and keeps its state");
        } else if home.failure().is_none() && (home.is_unsaved() || !self.group.logs().is_empty()) {
            return Err(Error::Halted(format!("{} {}", home.name, self.unsaved_advice())));
        } else {
            self.announce("has ended");
        }
        Ok(())
    }

    fn unsaved_advice(&self) -> String {
        let logs: Vec<_> = self.group.logs().iter().map(|log| log.display().to_string()).collect();
        format!(
            "has ended without writing its folders back; `synod vm replay LOG --save DIR` recovers them, and \
             --discard makes way for a new guest. The logs on this machine: {}",
            logs.join(" ")
        )
    }

    /// Prints a sentence about the guest, unless it repeats the last one.
    fn announce(&mut self, sentence: &str) {
        if self.last_notice != sentence {
            (self.notify)(&format!("{} {sentence}", self.group.named.name));
            sentence.clone_into(&mut self.last_notice);
        }
    }

    /// Returns whether this host takes part in a live guest.
    async fn round(&mut self) -> Result<bool> {
        let (home, reports) = (self.group.home(), self.group.ask_own_members().await);
        let own = self.publish(&home, &reports);

        // A host whose replica reaches the guest has no choice to make, so it asks nobody.
        let is_live = |member: &Member| member.stage == Stage::Live && self.replica.holds(member);
        let live = own.members.iter().position(is_live);
        let mut hosts =
            if live.is_some() { Vec::new() } else { self.group.ask_other_hosts().await };
        hosts.push((self.group.own, Ok(own.clone())));
        let is_forcing = self.relay.child.is_some() && self.task == Some(Task::ForcedRestart);
        let must_force = home.dir.join(FORCE).exists() && !is_forcing;
        let must_rewind = has_request(&home);
        let folder_host = self.group.has_folders.then(|| self.group.hosts[0]);
        let survey = Survey { own: self.group.own, hosts, must_force, must_rewind, folder_host };
        if self.follow_abandonment(&home, &survey).await {
            return Ok(false);
        }

        match survey.decide() {
            Decision::Join(best) => {
                self.saw_guest_at = Instant::now();
                self.end_members(|member| member.run != best.run).await;
                self.join(&survey, best.run)?;
                if best.stage == Stage::Live {
                    fs::remove_file(home.dir.join(FORCE)).ok();
                }
                let objection =
                    reports.iter().find_map(|(_, report)| report.restart_waits_because.as_ref());
                match (best.stage, objection) {
                    (Stage::Live, _) => self.announce("runs"),
                    (_, Some(why)) => self.announce(&format!(
                        "waits for more machines, because {why}. Only if the missing ones are switched off, \
                         `synod vm restart {} --force` starts from the best log; otherwise two copies may run",
                        home.name
                    )),
                    (_, None) => self.announce("starts"),
                }
            }
            Decision::Open(task) => {
                self.end_members(|_| true).await;
                if self.replica.child.is_none() && self.relay.is_free() {
                    self.start_relay(task)?;
                }
            }
            Decision::Wait(why) => {
                let keeps_relay = self.saw_guest_at.elapsed() < IDLE_RELAY_TIME;
                let relay = own.members.iter().find(|member| self.relay.holds(member)).copied();
                self.end_members(|member| !keeps_relay || Some(*member) != relay).await;
                let is_unsaved = own.has_logs && home.has_ended() && !home.is_stopped();
                let why = if is_unsaved { self.unsaved_advice() } else { why };
                self.announce(&waits_for_owner(&home).unwrap_or(why));
            }
        }

        self.keep_relay(&home, live.map(|index| &reports[index].1)).await?;
        Ok(live.is_some())
    }

    /// Gives up the stored guest if another host has, because this one may have missed its failure.
    /// Returns whether it does so.
    async fn follow_abandonment(&mut self, home: &Home, survey: &Survey) -> bool {
        // A host whose replica reaches the guest has asked no other, and need not read its settings.
        let abandoned = if survey.hosts.len() > 1 { survey.abandoned() } else { Vec::new() };
        let is_abandoned = |stored: Welcome| abandoned.contains(&stored.machine);
        if abandoned.is_empty() || !Welcome::load(home).is_some_and(is_abandoned) {
            return false;
        }
        self.end_members(|_| true).await;
        // This fails while a process of the guest is left, and is repeated in the next round.
        if home.abandon().is_ok() {
            self.announce("was given up on another machine");
        }
        true
    }

    /// Builds this host's presence, with one member for each report, and offers it to the others.
    fn publish(&self, home: &Home, reports: &[(SocketAddr, Report)]) -> Presence {
        let describe = |(address, report): &(SocketAddr, Report)| {
            let is_forced = report.is_from_relay() && self.task == Some(Task::ForcedRestart);
            Member {
                run: report.run,
                stage: Stage::of(report, is_forced),
                address: *address,
                pid: report.pid,
            }
        };
        let members: Vec<_> = reports.iter().map(describe).collect();
        // A host whose restarts fail, or whose old relay still has clients, lets another host try.
        let has_old_relay =
            members.iter().any(|member| self.relay.holds(member) && member.stage == Stage::Idle);
        let can_restart =
            home.has_unfinished_guest() && !self.relay.is_backing_off() && !has_old_relay;
        let presence = Presence {
            has_logs: !self.group.logs().is_empty(),
            can_restart,
            members,
            abandoned: home.abandoned(),
            is_cleared: home.is_cleared(),
        };
        self.presence.send_replace(presence.clone());
        presence
    }

    /// Ends the selected children, unless they hold the guest. Those end by themselves if they have lost.
    async fn end_members(&mut self, is_selected: impl Fn(&Member) -> bool) {
        let members = self.presence.borrow().members.clone();
        let doomed =
            members.iter().filter(|member| member.stage < Stage::Starting && is_selected(member));
        for member in doomed {
            for slot in [&mut self.relay, &mut self.replica] {
                if slot.holds(member) {
                    slot.kill().await;
                }
            }
        }
    }

    fn join(&mut self, survey: &Survey, run: u64) -> Result<()> {
        if !self.replica.is_free() {
            return Ok(());
        }
        let members = survey.members().filter(|member| member.run == run);
        let addresses = members.map(|member| member.address.to_string()).collect();
        let ticket = Ticket { key: self.group.ticket.key, addresses };
        self.replica.start(&mut launch(self.replica_command, &ticket, &self.log))
    }

    fn start_relay(&mut self, task: Task) -> Result<()> {
        let mut command = Command::new(&self.relay_command[0]);
        command.args(&self.relay_command[1..]).env(TASK, task.name());
        // Ctrl-C is for the supervisor. It must not stop the guest.
        command.stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
        self.task = Some(task);
        self.relay.start(&mut command)
    }

    /// Starts a relay for a live guest that has none. `report` is from this host's replica.
    async fn keep_relay(&mut self, home: &Home, report: Option<&Report>) -> Result<()> {
        let key = self.group.ticket.key;
        self.relay_watch.observe(report, |primary| presence::ask_member(primary, key)).await;
        let rank = self.group.hosts.iter().take_while(|host| **host != self.group.own).count();
        let is_due = self.relay_watch.is_due(rank);

        // Only the host with the guest's folders can write them, so it takes the relay back.
        let has_folders = Settings::read(home).is_some_and(|settings| !settings.folders.is_empty());
        if report.is_some() && (is_due || has_folders) && self.relay.is_free() && !home.has_relay()
        {
            self.start_relay(Task::Resume)?;
        }
        Ok(())
    }
}
