//! The agent's process: inputs are stepped in batches, their records synced, and then their effects performed.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};
use synod_error::{Context, ErrorMessage};
use synod_io::file::write_durably;
use synod_io::random;
use synod_sandbox::process;
use synod_tasks_client::link::{Down, Piece, Up};
use synod_tasks_client::now_ms;
use synod_tasks_core::agent::{Agent, Effect, ExecutorCall, Input, PING_MS};
use synod_tasks_core::routes::Table;
use synod_tasks_core::{
    BUILT_IN, Container, ExecutorId, FrameworkId, Resources, State, Status, Text, ToAgent, ToMaster,
};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until};

use crate::api::Api;
use crate::cgroups::Cgroups;
use crate::confirm::Confirmer;
use crate::container::{Machine, Monitor};
use crate::fetch::Downloader;
use crate::forward::Forwarder;
use crate::founding::OwnFounding;
use crate::journal::Journal;
use crate::launch::Launch;
use crate::uplink::{KnownMasters, LinkEvent, MAX_UNSENT, keep_connected};
use crate::{Config, Ending, Placement, exec, logs, memory, node_fault, sandbox, usage};

/// Maximum wait of a stopping agent for its executors. They get their grace period plus one second.
pub(crate) const STOP: Duration = Duration::from_secs(7);
/// Interval between checks of the containers' deadlines.
const TICK: Duration = Duration::from_millis(200);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INPUTS: usize = 256;
/// Queue length above which messages from executors are dropped.
const MAX_UNSENT_MESSAGES: usize = 64;

struct Driver {
    agent: Agent,
    journal: Journal,
    machine: Arc<Machine>,
    api: Arc<Api>,
    downloader: Arc<Downloader>,
    inputs: mpsc::Sender<Input>,
    link: Option<(u64, mpsc::Sender<Up>)>,
    forwarder: Forwarder,
    /// The number of the last link that has brought routes.
    routed_link: Option<u64>,
    /// The reason for the last disconnect, kept so that it is not logged repeatedly.
    last_disconnect: Option<Text>,
    /// Whether the master has refused this process as a copy of another.
    is_duplicate: bool,
    is_of_another_boot: bool,
    collecting: Option<JoinHandle<()>>,
    node_fault: watch::Receiver<Option<Text>>,
}

/// Runs the agent that its [`Supervisor`](crate::Supervisor) started for `placement`, until `stop`
/// completes.
/// Fails if the settings or the directory are unusable, or the disk fails.
pub async fn serve(placement: Placement, stop: impl Future<Output = ()>) -> io::Result<Ending> {
    let config = Config::read(&placement.dir).map_err(io::Error::other)?;
    let home = fs::canonicalize(placement.home())?;
    // Other users may pass through the agent's directory, so every file in it must be private.
    let inherited_umask = umask(Mode::RWXG | Mode::RWXO).as_raw_mode();
    let listener = std::net::TcpListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    raise_file_limit()?;
    let cgroups = Cgroups::open(config.agent.cgroups.as_deref())?;
    let (journal, records) = Journal::open(&home)?;
    if records.is_empty() {
        OwnFounding::forget(&home)?;
    }
    let founding = OwnFounding::install(&home, placement.cluster);
    fs::create_dir_all(home.join("pids"))?;
    let mut info = config.info(&placement, &cgroups)?;
    let confirmer = Confirmer::open(&home, &mut info, config.agent.confirm_port)?;
    let info = Arc::new(info);
    let agent = Agent::new(info.clone(), records, random::u64(), now_ms());
    let listen = config.listen(&info.hostname);
    let forwarder = Forwarder::start(listen, confirmer, agent.holders(), &placement)?;
    tracing::info!(agent = %agent.id(), pid = std::process::id(), resources = %info.resources, enforces = &*info.isolation, "the agent runs");
    let (port, sandbox_bytes) = (listener.local_addr()?.port(), config.agent.sandbox_bytes);
    let ((inputs, mut inbox), (events, link_events)) =
        (mpsc::channel(MAX_INPUTS), mpsc::channel(MAX_INPUTS));
    let downloader =
        Arc::new(Downloader::new(&placement, &config.files, config.reserve(&placement)));
    let mut driver = Driver {
        api: Api::start(TcpListener::from_std(listener)?, inputs.clone(), downloader.clone()),
        downloader,
        is_of_another_boot: fs::read_to_string(home.join("boot"))
            .is_ok_and(|saved| saved != process::boot()),
        machine: Arc::new(Machine {
            home,
            placement: placement.clone(),
            host: info.hostname.to_string(),
            program: synod_io::process::own_program()?,
            port,
            cgroups,
            sandbox_bytes,
            log_bytes: config.agent.log_bytes,
            switch_user: config.agent.switch_user,
            umask: placement.umask.unwrap_or(inherited_umask as _),
            reserve: config.reserve(&placement),
        }),
        agent,
        journal,
        inputs,
        link: None,
        forwarder,
        routed_link: None,
        last_disconnect: None,
        is_duplicate: false,
        collecting: None,
        node_fault: node_fault::receive(),
    };
    driver.recover(&mut inbox).await?;
    if !driver.machine.cgroups.has_memory() {
        synod_io::task::spawn(memory::enforce(
            driver.api.containers.clone(),
            driver.inputs.clone(),
        ));
    }
    synod_io::task::spawn(keep_connected(KnownMasters::load(&placement), founding, events));
    run(driver, inbox, link_events, config.agent.keep_tasks, stop).await
}

/// Steps the agent until `stop` completes and its tasks have ended, unless it keeps them.
async fn run(
    mut driver: Driver,
    mut inbox: mpsc::Receiver<Input>,
    mut link_events: mpsc::Receiver<LinkEvent>,
    keep_tasks: Option<bool>,
    stop: impl Future<Output = ()>,
) -> io::Result<Ending> {
    let mut stop = std::pin::pin!(stop);
    let mut ticked_at = Instant::now();
    let mut maintenance = interval(MAINTENANCE_INTERVAL);
    maintenance.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut stop_by = None;
    while stop_by.is_none_or(|by| !driver.agent.is_idle() && Instant::now() < by) {
        let tick_at = driver.next_tick(ticked_at);
        tokio::select! {
            Some(input) = inbox.recv() => driver.step(input),
            Some(event) = link_events.recv() => driver.handle_link_event(event)?,
            Ok(()) = driver.forwarder.states.changed() => driver.report_ports(),
            () = sleep_until(tick_at) => {
                ticked_at = Instant::now();
                driver.step(Input::Tick);
            }
            Ok(()) = driver.node_fault.changed(), if stop_by.is_none() => driver.report_node_fault(),
            _ = maintenance.tick(), if stop_by.is_none() => driver.maintain_disk(),
            () = &mut stop, if stop_by.is_none() => match keep_tasks {
                Some(true) => break,
                Some(false) | None => {
                    stop_by = Some(Instant::now() + STOP);
                    driver.step(Input::Stop);
                }
            },
        }
        // All queued inputs share one sync.
        std::iter::from_fn(|| link_events.try_recv().ok())
            .try_for_each(|event| driver.handle_link_event(event))?;
        std::iter::from_fn(|| inbox.try_recv().ok()).for_each(|input| driver.step(input));
        if driver.is_duplicate && stop_by.is_none() {
            // A process that was never admitted may know the tasks of the original on the same machine.
            if driver.routed_link.is_none() {
                break;
            }
            stop_by = Some(Instant::now() + STOP);
            driver.step(Input::Stop);
        }
        driver.flush()?;
    }
    // Gives the last reports time to be sent. Unsent ones are in the journal.
    sleep(Duration::from_millis(20)).await;
    Ok(if driver.is_duplicate { Ending::Duplicate } else { Ending::Stopped })
}

/// Raises the limit of open files. Each executor needs several, and the usual limit is 1,024.
fn raise_file_limit() -> io::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.map(|limit| limit.max(8_192).min(maximum.unwrap_or(u64::MAX)));
    Ok(setrlimit(Resource::Nofile, Rlimit { current, maximum })?)
}

impl Driver {
    /// Recovers the containers in the journal. After a reboot, their exits are recorded before the
    /// new boot id.
    async fn recover(&mut self, inbox: &mut mpsc::Receiver<Input>) -> io::Result<()> {
        self.flush()?;
        while self.is_of_another_boot
            && !self.agent.is_idle()
            && let Some(input) = inbox.recv().await
        {
            self.step(input);
            self.flush()?;
        }
        let path = self.machine.home.join("boot");
        if std::mem::take(&mut self.is_of_another_boot) || !path.exists() {
            write_durably(&path, process::boot().as_bytes())?;
        }
        self.maintain_disk();
        Ok(())
    }

    /// The time of the tick after the one at `last`. An agent without containers wakes only to ping.
    fn next_tick(&self, last: Instant) -> Instant {
        let Some(until_ms) = self.agent.idle_until_ms() else { return last + TICK };
        // The agent's times are those of the wall clock, which may be set back.
        let wait_ms = until_ms.saturating_sub(now_ms()).min(PING_MS);
        Instant::now() + Duration::from_millis(wait_ms)
    }

    fn step(&mut self, mut input: Input) {
        match &mut input {
            Input::Exited(id, ..) => self.api.containers.remove(*id),
            Input::Executor(_, executor_key, ExecutorCall::Update(_, status)) => {
                self.explain_end(executor_key, status);
            }
            Input::Executor(_, executor_key, ExecutorCall::Subscribe(_, updates)) => {
                updates.iter_mut().for_each(|(_, status)| self.explain_end(executor_key, status));
            }
            _ => {}
        }
        self.agent.step(now_ms(), input);
    }

    /// Fails a task that lost a process for lack of memory. Its executor sees only an exit code.
    fn explain_end(&self, executor_key: &(FrameworkId, ExecutorId), status: &mut Status) {
        if matches!(status.state, State::Failed | State::Finished)
            && let Some(id) = self.agent.container_of(executor_key)
            && let Some(monitor) = self.api.containers.get(id)
            && let Some((reason, message)) = monitor.memory_excess()
        {
            *status = Status { state: State::Failed, ..status.clone() }.because(reason, &message);
        }
    }

    fn handle_link_event(&mut self, event: LinkEvent) -> io::Result<()> {
        let current = self.link.as_ref().map(|(number, _)| *number);
        match event {
            LinkEvent::Opened(number, sender) => {
                // Messages for the previous link must not be sent over this one.
                self.flush()?;
                self.link = Some((number, sender));
                self.step(Input::Connected);
            }
            LinkEvent::Message(number, _) | LinkEvent::Closed(number)
                if Some(number) != current => {}
            LinkEvent::Message(_, Down::Message(message)) => {
                // The saved routes are not for an agent that may no longer join the cluster.
                if matches!(message, ToAgent::Refused(_)) && self.routed_link.is_none() {
                    self.forwarder.routes.send_replace(Arc::default());
                }
                if let ToAgent::Duplicate(why) = &message {
                    tracing::error!("the master refuses this agent: {why}");
                    self.is_duplicate = true;
                }
                self.step(Input::Master(message));
            }
            LinkEvent::Message(_, Down::Read { number, read }) => {
                self.answer_from_log(number, move |home| logs::read(home, read));
            }
            LinkEvent::Message(_, Down::Times { number, read, since_ms }) => {
                self.answer_from_log(number, move |home| logs::read_times(home, read, since_ms));
            }
            LinkEvent::Message(_, Down::Measure { number }) => {
                let monitors = self.api.containers.all();
                let uses =
                    spawn_blocking(move || usage::measure(&monitors).to_string().into_bytes());
                self.answer(number, async {
                    uses.await.map(|bytes| Piece { next: 0, bytes }).map_err(ErrorMessage::new)
                });
            }
            LinkEvent::Message(_, Down::Exec { number, container, ticket }) => {
                let machine = self.machine.clone();
                self.answer(number, async move {
                    let masters = KnownMasters::load(&machine.placement).masters;
                    let joined = exec::join(&machine.home, container, ticket, masters).await;
                    joined.map(|()| Piece::default()).map_err(ErrorMessage::new)
                });
            }
            LinkEvent::Message(number, Down::Routes { table }) => self.follow_routes(number, table),
            LinkEvent::Message(_, Down::Masters { .. }) => {
                unreachable!("`receive_frames` handles these")
            }
            LinkEvent::Closed(_) => {
                self.link = None;
                self.step(Input::Disconnected);
            }
        }
        Ok(())
    }

    /// Answers a numbered request of the master in the background.
    fn answer(
        &self,
        number: u64,
        answer: impl Future<Output = Result<Piece, ErrorMessage>> + Send + 'static,
    ) {
        let Some((_, sender)) = self.link.clone() else { return };
        // The master's request times out if the link is full or has ended.
        synod_io::task::spawn(async move {
            sender.try_send(Up::Piece(number, answer.await.map_err(String::from))).ok();
        });
    }

    fn answer_from_log(
        &self,
        number: u64,
        read: impl FnOnce(&Path) -> io::Result<Piece> + Send + 'static,
    ) {
        let machine = self.machine.clone();
        let piece = spawn_blocking(move || read(&machine.home));
        self.answer(number, async {
            let piece = piece.await.unwrap_or_else(|error| Err(error.into()));
            piece.context("the log cannot be read")
        });
    }

    fn follow_routes(&mut self, link: u64, table: Arc<Table>) {
        self.forwarder.routes.send_replace(table);
        // Later changes are reported when the forwarder has made them.
        if self.routed_link.replace(link) != Some(link) {
            self.report_ports();
        }
    }

    fn report_ports(&self) {
        if let Some((_, sender)) =
            self.link.as_ref().filter(|(number, _)| Some(*number) == self.routed_link)
        {
            sender.try_send(Up::Ports { states: self.forwarder.states.borrow().clone() }).ok();
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        let (records, effects) = self.agent.take();
        self.journal.append(&records, || self.agent.checkpoint())?;
        if !records.is_empty() {
            self.forwarder.holders.send_replace(self.agent.holders());
        }
        effects.into_iter().for_each(|effect| self.perform(effect));
        Ok(())
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Master(message) => {
                let Some((_, sender)) = &self.link else { return };
                let is_optional = matches!(&message, ToMaster::Message { framework, .. } if &**framework != BUILT_IN);
                if is_optional && MAX_UNSENT - sender.capacity() > MAX_UNSENT_MESSAGES {
                    return;
                }
                if sender.try_send(Up::Message(message)).is_err() {
                    self.link = None;
                    self.step(Input::Disconnected);
                }
            }
            Effect::Disconnect(why) => {
                self.link = None;
                self.step(Input::Disconnected);
                if self.last_disconnect.replace(why.clone()).is_none_or(|last| last != why) {
                    tracing::warn!("the agent disconnects from its master: {why}");
                }
            }
            Effect::Reply(link, result) => self.api.reply(link, result),
            Effect::Executor(link, event) => self.api.send(link, &event, &self.agent),
            Effect::Close(link) => self.api.close(link),
            Effect::Run(container, resources) => self.run_container(container, resources),
            Effect::Destroy(id) => {
                if let Some(monitor) = self.api.containers.get(id) {
                    monitor.destroy.notify_one();
                }
            }
        }
    }

    fn run_container(&self, container: Arc<Container>, resources: Resources) {
        if let Some(monitor) = self.api.containers.get(container.id) {
            monitor.resources.send_replace(resources);
            return;
        }
        let infos = self.agent.infos(container.id).filter(|_| !self.is_of_another_boot);
        let launch = infos.map(|(framework, task)| Launch {
            agent: self.agent.id().clone(),
            framework,
            task,
            task_id: self.agent.task_in(container.id),
        });
        let monitor = Arc::new(Monitor::new(self.machine.clone(), container, resources));
        self.api.containers.insert(monitor.clone());
        synod_io::task::spawn(monitor.run(launch, self.inputs.clone()));
    }

    /// Reports a new fault without touching the disk. The next maintenance reports its end.
    fn report_node_fault(&mut self) {
        let fault = self.node_fault.borrow().clone();
        if fault.is_some() {
            self.step(Input::Trouble(fault));
        }
    }

    fn maintain_disk(&mut self) {
        let Machine { home, reserve, .. } = &*self.machine;
        let trouble = reserve.check(home, 0).err().map(|error| match error.kind() {
            io::ErrorKind::StorageFull => error.to_string(),
            _ => format!("the agent's disk fails: {error}"),
        });
        if trouble.is_none() {
            self.journal.take_ballast();
        }
        if self.collecting.as_ref().is_none_or(JoinHandle::is_finished) {
            // Listed here, so that no container can start between the listing and the filter.
            let all = BTreeSet::from_iter(sandbox::list(home));
            let ended: Vec<_> =
                all.into_iter().filter(|id| self.api.containers.get(*id).is_none()).collect();
            let machine = self.machine.clone();
            let full_cache = trouble.is_some().then(|| self.downloader.cache.clone());
            // An agent with nothing to remove needs no thread.
            let has_work = !ended.is_empty() || full_cache.is_some();
            let collect = move || {
                if let Some(cache) = full_cache {
                    cache.evict(0);
                }
                sandbox::collect(&machine.home, &ended, &machine.reserve);
            };
            self.collecting = has_work.then(|| spawn_blocking(collect));
        }
        let fault = self.node_fault.borrow().clone();
        self.step(Input::Trouble(fault.or(trouble.map(Text::from))));
    }
}
