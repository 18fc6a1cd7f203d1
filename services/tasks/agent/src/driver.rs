//! The agent's process: inputs are stepped in batches, their records synced, and then their effects performed.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};
use synod_engine::Sound;
use synod_io::file::{write_atomically, write_durably};
use synod_io::random;
use synod_tasks_client::http::Masters;
use synod_tasks_client::link::{self, Down, Reader, Up, Writer};
use synod_tasks_client::now_ms;
use synod_tasks_core::agent::{Agent, Effect, ExecutorCall, Input};
use synod_tasks_core::{
    Container, ExecutorId, FrameworkId, Resources, State, Status, Text, ToMaster,
};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::api::Api;
use crate::cgroups::Cgroups;
use crate::container::{Machine, Monitor};
use crate::fetch::Downloader;
use crate::journal::Journal;
use crate::launch::Launch;
use crate::{Config, Placement, logs, memory, process, sandbox};

/// Maximum wait of a stopping agent for its executors. They get their grace period plus one second.
pub(crate) const STOP: Duration = Duration::from_secs(7);
const TICK: Duration = Duration::from_millis(200);
/// Interval between rounds of disk maintenance.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INPUTS: usize = 256;
/// Maximum messages queued for the master. Beyond it the link is closed, and the next registration
/// carries the full state.
const MAX_UNSENT: usize = 16_384;
/// Queue length above which messages from executors are dropped.
const MAX_UNSENT_MESSAGES: usize = 64;

/// An event on the link to the master, with the link's number.
enum LinkEvent {
    Opened(u64, mpsc::Sender<Up>),
    Message(u64, Down),
    Closed(u64),
}

struct Driver {
    agent: Agent,
    journal: Journal,
    machine: Arc<Machine>,
    api: Arc<Api>,
    downloader: Arc<Downloader>,
    inputs: mpsc::Sender<Input>,
    link: Option<(u64, mpsc::Sender<Up>)>,
    /// The reason for the last disconnect, kept so that it is not logged repeatedly.
    last_disconnect: Option<Text>,
    is_of_another_boot: bool,
    collecting: Option<JoinHandle<()>>,
}

/// Runs the agent that its [`Supervisor`](crate::Supervisor) started for `placement`, until `stop`
/// completes.
///
/// # Errors
/// If the settings or the directory are unusable, or the disk fails.
pub async fn serve(placement: Placement, stop: impl Future<Output = ()>) -> io::Result<()> {
    let config = Config::read(&placement.dir).map_err(io::Error::other)?;
    let home = fs::canonicalize(placement.home())?;
    // Other users may pass through the agent's directory, so every file in it must be private.
    let inherited_umask = umask(Mode::RWXG | Mode::RWXO).as_raw_mode();
    let listener = std::net::TcpListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    raise_file_limit()?;
    let cgroups = Cgroups::open(config.agent.cgroups.as_deref())?;
    let (journal, records) = Journal::open(&home)?;
    fs::create_dir_all(home.join("pids"))?;
    let info = Arc::new(config.info(&placement, &cgroups)?);
    let agent = Agent::new(Sound, info.clone(), records, random::u64(), now_ms());
    tracing::info!(agent = %agent.id(), pid = std::process::id(), resources = %info.resources, enforces = &*info.isolation, "the agent runs");
    let (port, sandbox_bytes) = (listener.local_addr()?.port(), config.agent.sandbox_bytes);
    let ((inputs, mut inbox), (events, mut link_events)) =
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
            program: std::env::current_exe()?,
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
        last_disconnect: None,
        collecting: None,
    };
    driver.recover(&mut inbox).await?;
    if !driver.machine.cgroups.has_memory() {
        synod_io::task::spawn(memory::enforce(
            driver.api.containers.clone(),
            driver.inputs.clone(),
        ));
    }
    synod_io::task::spawn(keep_connected(KnownMasters::load(&placement), events));
    let (mut ticks, mut maintenance, mut stop) =
        (interval(TICK), interval(MAINTENANCE_INTERVAL), std::pin::pin!(stop));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    maintenance.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut stop_by = None;
    while stop_by.is_none_or(|by| !driver.agent.is_idle() && Instant::now() < by) {
        tokio::select! {
            Some(input) = inbox.recv() => driver.step(input),
            Some(event) = link_events.recv() => driver.handle_link_event(event)?,
            _ = ticks.tick() => driver.step(Input::Tick),
            _ = maintenance.tick(), if stop_by.is_none() => driver.maintain_disk(),
            () = &mut stop, if stop_by.is_none() => match config.agent.keep_tasks {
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
        driver.flush()?;
    }
    // Gives the last reports time to be sent. Unsent ones are in the journal.
    sleep(Duration::from_millis(20)).await;
    Ok(())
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
            LinkEvent::Message(_, Down::Message(message)) => self.step(Input::Master(message)),
            LinkEvent::Message(_, Down::Read(number, read)) => {
                let (machine, link) = (self.machine.clone(), self.link.clone());
                spawn_blocking(move || {
                    let piece = logs::read(&machine.home, read)
                        .map_err(|error| format!("the log cannot be read: {error}"));
                    link.map(|(_, sender)| sender.try_send(Up::Piece(number, piece)).is_ok())
                });
            }
            LinkEvent::Message(_, Down::Masters(_)) => {
                unreachable!("`receive_frames` handles these")
            }
            LinkEvent::Closed(_) => {
                self.link = None;
                self.step(Input::Disconnected);
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let (records, effects) = self.agent.take();
        self.journal.append(&records, || self.agent.checkpoint())?;
        effects.into_iter().for_each(|effect| self.perform(effect));
        Ok(())
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Master(message) => {
                let Some((_, sender)) = &self.link else { return };
                let is_optional = matches!(message, ToMaster::Message { .. });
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
        });
        let monitor = Arc::new(Monitor::new(self.machine.clone(), container, resources));
        self.api.containers.insert(monitor.clone());
        synod_io::task::spawn(monitor.run(launch, self.inputs.clone()));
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
            self.collecting = Some(spawn_blocking(move || {
                if let Some(cache) = full_cache {
                    cache.evict(0);
                }
                sandbox::collect(&machine.home, &ended, &machine.reserve);
            }));
        }
        self.step(Input::Trouble(trouble.map(Text::from)));
    }
}

/// The nodes that the agent may connect to: those it was started with, and the members that a master reported.
pub(crate) struct KnownMasters {
    configured: Vec<String>,
    saved: Vec<String>,
    file: PathBuf,
    pub(crate) masters: Masters,
}

impl KnownMasters {
    pub(crate) fn load(placement: &Placement) -> Self {
        let (configured, file) = (placement.masters.clone(), placement.home().join("masters"));
        let text = fs::read_to_string(&file).unwrap_or_default();
        let saved: Vec<_> = text.lines().map(str::to_owned).collect();
        Self { masters: Masters::new(joined(&configured, &saved)), configured, saved, file }
    }

    fn follow(&mut self, members: Vec<String>) {
        self.masters = Masters::new(joined(&members, &self.configured));
        let (before, after) = (BTreeSet::from_iter(&self.saved), BTreeSet::from_iter(&members));
        if before != after {
            match write_atomically(&self.file, members.join("\n").as_bytes()) {
                Ok(()) => self.saved = members,
                Err(error) => tracing::warn!(%error, "the list of masters cannot be saved"),
            }
        }
    }
}

fn joined(first: &[String], others: &[String]) -> Vec<String> {
    first.iter().chain(others.iter().filter(|address| !first.contains(address))).cloned().collect()
}

/// Connects to the master, and reconnects whenever the link breaks.
async fn keep_connected(mut known: KnownMasters, events: mpsc::Sender<LinkEvent>) {
    let mut failures = 0;
    for number in 0.. {
        let begin = Instant::now();
        match link::connect(&mut known.masters).await {
            Ok((reader, writer)) => {
                let (sender, unsent) = mpsc::channel(MAX_UNSENT);
                events.send(LinkEvent::Opened(number, sender)).await.ok();
                let ended = tokio::select! {
                    ended = receive_frames(number, reader, &events, &mut known) => ended,
                    ended = send_frames(writer, unsent) => ended,
                };
                tracing::debug!(?ended, "the link to the master has ended");
                events.send(LinkEvent::Closed(number)).await.ok();
            }
            Err(error) if failures == 8 => {
                tracing::warn!(%error, "the agent finds no master; its tasks keep running");
            }
            Err(_) => {}
        }
        failures = if begin.elapsed() > Duration::from_secs(10) { 0 } else { failures + 1 };
        sleep(link::pause(failures)).await;
    }
}

async fn receive_frames(
    number: u64,
    mut reader: Reader,
    events: &mpsc::Sender<LinkEvent>,
    known: &mut KnownMasters,
) -> io::Result<()> {
    loop {
        match reader.receive().await? {
            Down::Masters(members) => known.follow(members),
            message => {
                if events.send(LinkEvent::Message(number, message)).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
}

async fn send_frames(mut writer: Writer, mut unsent: mpsc::Receiver<Up>) -> io::Result<()> {
    while let Some(message) = unsent.recv().await {
        if !writer.push(&message) || unsent.is_empty() {
            tokio::time::timeout(Duration::from_secs(10), writer.flush()).await??;
        }
    }
    Ok(())
}
