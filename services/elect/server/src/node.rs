//! A node's main loop: takes part in the election, reports the leader, and does the leader's work
//! while it leads.
//!
//! Next: [`leading`], which decides whether a leader works or hands over, and [`fitness`].

mod fitness;
mod leading;
mod participation;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use synod_election::Leadership;
use synod_runtime::StopReason;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;

use crate::campaign::LeaderStatus;
use crate::check::{self, Check, CheckState};
use crate::command::{Duty, Ended, RunningCommand};
use crate::config::{Config, Error};
use crate::control::{NodeView, Server};
use crate::event::Event;
use crate::group::{Health, Report};
use crate::notes::Note;
use crate::options::Options;
use crate::{address, backoff, orphans};
use fitness::{Failure, Fitness};
use leading::Term;
use participation::Participation;

/// The longest time between two passes of the main loop.
const MAX_TICK: Duration = Duration::from_millis(200);

/// Runs a node until `stop_request` completes, and returns its output. Returns `None` if the
/// command exits successfully by itself.
///
/// # Errors
/// [`Error`], also if the command exits by itself with a failure. Options that cannot work are
/// refused with [`Error::Senseless`].
pub async fn run<T>(
    config: &Config,
    options: &Options,
    stop_request: impl Future<Output = T>,
    report: impl FnMut(Event),
) -> Result<Option<T>, Error> {
    config.check()?;
    options.check(config)?;
    let addresses = prepare_addresses(options)?;
    tokio::pin!(stop_request);

    let delay = backoff::remaining(config);
    if !delay.is_zero() {
        warn!(
            "the command exited soon after its last start: waiting {} ms before joining the \
             election, so that another node can work",
            delay.as_millis()
        );
        if let Ok(how) = tokio::time::timeout(delay, &mut stop_request).await {
            return Ok(Some(how));
        }
    }

    let mut node = Node::start(config, options, addresses, report)?;

    // The first poll of the request may install signal handlers. They are needed before the first
    // report, but earlier they would keep a signal from ending a start that blocks.
    let mut stopped_by = tokio::time::timeout(Duration::ZERO, &mut stop_request).await.ok();
    node.is_exiting = stopped_by.is_some();
    loop {
        if node.is_exiting && node.running.is_none() {
            node.exit().await;
            return Ok(stopped_by);
        }
        node.update_health();
        node.update_participation().await?;
        node.reconcile()?;

        let tick = node.tick();
        tokio::select! {
            how = &mut stop_request, if !node.is_exiting => {
                stopped_by = Some(how);
                node.is_exiting = true;
            }
            ended = ended(&mut node.running) => {
                if node.end(ended).await? {
                    return Ok(None);
                }
            }
            is_alive = node.participation.changed() => if !is_alive {
                return node.fail().await;
            },
            () = check::changed(&mut node.fitness.check) => {}
            () = check::changed(&mut node.command_check) => {}
            () = sleep(tick) => {}
        }
    }
}

/// Checks the floating addresses before this node can be elected. Returns each with its interface.
fn prepare_addresses(options: &Options) -> Result<Vec<(IpAddr, String)>, Error> {
    let Some(floating) = &options.addresses else { return Ok(Vec::new()) };
    let prepare = |ip: &IpAddr| match address::prepare(*ip, floating.interface.as_deref()) {
        Ok(interface) => Ok((*ip, interface)),
        Err(error) => Err(Error::Senseless(format!("--address {ip}: {error}"))),
    };
    floating.ips.iter().map(prepare).collect()
}

/// Waits for the command to end. Never completes if none is running.
async fn ended(running: &mut Option<RunningCommand>) -> Ended {
    match running {
        Some(running) => running.ended().await,
        None => std::future::pending().await,
    }
}

struct Node<'a, F> {
    config: &'a Config,
    options: &'a Options,
    control: Server,
    participation: Participation,
    report: F,
    /// The last leadership that was reported.
    reported: Option<Option<Leadership>>,
    /// The latest leadership that this node has seen, and the one before it.
    latest: Option<Leadership>,
    previous: Option<Leadership>,
    /// The state of this node's own leadership.
    term: Option<Term>,
    running: Option<RunningCommand>,
    command_check: Option<Check>,
    fitness: Fitness,
    /// This node's description for the other nodes.
    own: watch::Sender<Report>,
    /// The time of the last handover to each node.
    handed_to: BTreeMap<u64, Instant>,
    started: Instant,
    /// When adopted processes were last reaped.
    reaped: Instant,
    /// Whether the node was asked to stop.
    is_exiting: bool,
    /// The offset of epochs that is recorded in the directory.
    epochs_above: u64,
}

impl<'a, F: FnMut(Event)> Node<'a, F> {
    /// Takes the directory and, unless the node's check must pass first, joins the election.
    fn start(
        config: &'a Config,
        options: &'a Options,
        addresses: Vec<(IpAddr, String)>,
        report: F,
    ) -> Result<Self, Error> {
        let health = if options.checks.node.is_some() { Health::Sick } else { Health::Healthy };
        let Options { priority, never_preempts, .. } = *options;
        let own = watch::Sender::new(Report { health, priority, never_preempts });
        let participation = Participation::start(config, options, &own)?;
        let epochs_above = participation::recorded_epochs_above(config)?;
        Ok(Self {
            config,
            options,
            control: Server::start(config, options),
            participation,
            report,
            reported: None,
            latest: None,
            previous: None,
            term: None,
            running: None,
            command_check: None,
            fitness: Fitness::start(config, options, addresses),
            own,
            handed_to: BTreeMap::new(),
            started: Instant::now(),
            reaped: Instant::now(),
            is_exiting: false,
            epochs_above,
        })
    }

    /// The time until the next pass of the main loop, if nothing happens.
    fn tick(&self) -> Duration {
        (self.config.timeout() / 5).min(MAX_TICK)
    }

    /// The externally visible epoch of `leadership`.
    fn epoch(&self, leadership: Leadership) -> u64 {
        self.epochs_above.saturating_add(leadership.epoch.0)
    }

    /// Adopts and records a higher offset of epochs. With a lower offset than its peers or its own
    /// earlier runs, this node would make epochs go back.
    fn raise_epochs(&mut self) {
        let Some(campaign) = self.participation.campaign() else { return };
        let highest = campaign.epochs_above.load(Ordering::Relaxed);
        if highest <= self.epochs_above {
            return;
        }
        if highest > self.config.epochs_above {
            warn!("counting epochs above {highest}, the --epochs-above of another node");
        }
        self.epochs_above = highest;

        // The node goes on without the record, because its peers also remember the offset.
        let note = Note::epochs_above(&self.config.dir);
        if let Err(error) = note.write(highest) {
            warn!("{} cannot be written: {error}", note.path().display());
        }
    }

    /// Whether the running command has shown that it works: by its check, or else by lasting.
    fn is_command_proven(&self) -> bool {
        let running = self.running.as_ref().filter(|running| !running.is_stopping());
        running.is_some_and(|running| match &self.command_check {
            Some(check) => check.verdict() == CheckState::Passing,
            None => !backoff::is_early(self.config, running.started.elapsed()),
        })
    }

    fn update_health(&mut self) {
        if self.is_command_proven() {
            self.fitness.record_evidence();
        }
        self.fitness.check_program(self.config, self.running.is_some());
        let health = self.fitness.health();
        self.own.send_if_modified(|own| std::mem::replace(&mut own.health, health) != health);

        let has_checks = self.fitness.check.is_some() || self.options.checks.command.is_some();
        if has_checks && self.reaped.elapsed() >= Duration::from_secs(1) {
            self.reaped = Instant::now();
            orphans::reap();
        }
    }

    /// Leaves or joins the election as the node's state requires.
    async fn update_participation(&mut self) -> Result<(), Error> {
        // Leaving may end the lease, so the command must have stopped.
        if self.running.is_some() {
            return Ok(());
        }
        let mut is_wanted = Participation::is_wanted(self.config, *self.own.borrow());
        if !is_wanted && self.fitness.lacks_only_evidence() {
            if !self.fitness.is_last_resort {
                self.term = None;
                if !self.participation.stand_by(self.config, self.options).await? {
                    return Ok(());
                }
                warn!("no other node is in the election, so this node joins it again");
                self.fitness.is_last_resort = true;
            }
            is_wanted = true;
        }
        if !is_wanted || self.participation.is_standby() || self.needs_new_election() {
            self.term = None;
            self.participation.leave(self.config).await?;
        }
        if is_wanted {
            self.participation.join(self.config, self.options, &self.own)?;
        }
        Ok(())
    }

    /// Reports a change of leader, and starts, renews or stops the leader's work accordingly.
    fn reconcile(&mut self) -> Result<(), Error> {
        let LeaderStatus { leadership, until } = self.participation.status();
        self.raise_epochs();
        if self.reported != Some(leadership) {
            self.reported = Some(leadership);
            let event = leadership.map_or(Event::Leaderless, |leadership| Event::Led {
                leader: leadership.leader.0,
                epoch: self.epoch(leadership),
            });
            (self.report)(event);
        }
        if leadership.is_some() && leadership != self.latest {
            self.previous = std::mem::replace(&mut self.latest, leadership);
        }

        let own = leadership.filter(|leadership| leadership.leader.0 == self.config.id);
        if let Some(running) = &mut self.running {
            match until.filter(|_| own == Some(running.leadership)) {
                Some(until) => running.renew(until),
                None => running.stop(),
            }
        }
        if let Some(leadership) = own {
            self.lead(leadership, until)?;
        }

        // A command that is shutting down fails its check.
        if self.running.as_ref().is_none_or(RunningCommand::is_stopping) {
            self.command_check = None;
        }
        self.control.publish(NodeView {
            leader: leadership.map(|leadership| (leadership.leader.0, self.epoch(leadership))),
            is_stopping: self.running.as_ref().map(RunningCommand::is_stopping),
            own: *self.own.borrow(),
            sickness: self.fitness.sickness.clone(),
            group: self.participation.group().cloned(),
        });
        Ok(())
    }

    /// Whether a leader has a command to run or an address to hold.
    fn has_duty(&self) -> bool {
        self.config.command.is_some() || !self.fitness.addresses.is_empty()
    }

    /// Starts the command and takes the address, as far as the node has them.
    fn begin(&mut self, leadership: Leadership, until: Instant) -> Result<(), Error> {
        let command = self.config.command.as_ref();
        let of_addresses =
            || self.options.addresses.as_ref().map(|floating| floating.synod.clone());
        let synod = command.map(|command| command.synod.clone()).or_else(of_addresses);
        let Some(synod) = synod else { return Ok(()) };
        let duty = Duty {
            synod: &synod,
            words: command.map_or(&[], |command| &command.words),
            addresses: &self.fitness.addresses,
        };

        let epoch = self.epoch(leadership);
        self.participation.set_lease_in_use(true);
        let running = RunningCommand::begin(self.config, &duty, leadership, epoch, until)?;
        if command.is_some() {
            (self.report)(Event::Started { epoch, watchdog: running.pid() });
        }
        self.running = Some(running);

        let checks = &self.options.checks;
        let grace = Duration::from_millis(checks.start_ms);
        let start = |script| Check::start(script, checks, self.config.id, grace);
        self.command_check = checks.command.as_deref().map(start);
        Ok(())
    }

    /// Handles the end of the command. If it ended by itself, leaves the election unless the node
    /// should stay. Returns whether the node should exit.
    async fn end(&mut self, ended: Ended) -> Result<bool, Error> {
        self.clear(ended);
        let Ended::ByItself(status) = ended else { return Ok(false) };
        if self.options.stays || self.is_exiting {
            return Ok(false);
        }
        backoff::save_failures(self.config, self.fitness.failures);
        self.exit().await;
        if status.success() { Ok(true) } else { Err(Error::Ended(ended)) }
    }

    /// Handles an election that stopped by itself.
    async fn fail<T>(&mut self) -> Result<Option<T>, Error> {
        let reason = self.participation.ended().await;
        if let Some(running) = &mut self.running {
            running.stop();
            let ended = running.ended().await;
            self.clear(ended);
        }
        match reason {
            StopReason::Shutdown => Ok(None),
            StopReason::Damaged(what) | StopReason::Fatal(what) => Err(Error::Stopped(what)),
        }
    }

    /// Hands over and leaves the election for good.
    async fn exit(&mut self) {
        assert!(self.running.is_none(), "no other node may lead while the command runs");
        let successor = self.candidates().first().map(|candidate| candidate.node);
        self.participation.stop(successor).await;
    }

    /// Reports that the command has ended, and frees the lease for a handover.
    fn clear(&mut self, ended: Ended) {
        let running = self.running.take().expect("only a running command ends");
        let ran = running.started.elapsed();
        self.participation.set_lease_in_use(false);
        if self.config.command.is_some() {
            (self.report)(Event::Stopped(ended));
        }
        backoff::record(self.config, ended, ran);

        // A watchdog that cannot take the address exits. It must not be restarted in a tight loop.
        let lost_address = matches!(ended, Ended::Killed) && !self.fitness.addresses.is_empty();
        if lost_address {
            warn!("the floating address was given up: its watchdog died or stalled");
        }
        if ended.is_by_itself() || lost_address {
            self.fitness.record_failure(self.config, Failure::Ended, running.started);
        }
    }
}
