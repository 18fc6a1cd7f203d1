//! The first process of each container. It acts as the built-in executor, which runs commands and
//! uses the same API as any other, or it starts a framework's executor. It keeps the agent's user,
//! writes the logs, and exits only after all its descendants.

mod children;
mod custom;
mod exec;
mod gateway;
mod health;
mod mask;
mod output;
mod shared;
mod task;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use rustix::fs::Mode;
use rustix::process::{Signal, setsid, umask};
use serde::Deserialize;
use serde_json::{Value, json};
use synod_error::ErrorMessage;
use synod_io::random;
use synod_tasks_client::command::Command;
use synod_tasks_client::http::{Ask, Response, ask_local};
use synod_tasks_client::read::Field;
use synod_tasks_client::recordio::Events;
use synod_tasks_client::write::{self, id, typed};
use synod_tasks_core::agent::GRACE_MS;
use synod_tasks_core::{BUILT_IN, State, Status, TaskId};
use synod_tls::{PlainAccess, Stream};
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::api::ROUTE;
use crate::record::End;
use crate::secrets::Confidential;
pub(crate) use gateway::Identity;
pub(crate) use shared::Shared;

/// An executor that cannot reach its agent for this time ends its tasks.
pub(crate) const RECOVERY: Duration = Duration::from_secs(900);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for the agent's start line on standard input, then runs the executor that it specifies.
/// Fails if no line arrives, or the container's record is missing.
pub async fn execute() -> io::Result<()> {
    setsid()?;
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let info: Value =
        serde_json::from_str(line.strip_suffix('\n').ok_or(io::ErrorKind::UnexpectedEof)?)?;
    let variable = |name| std::env::var(name).map_err(io::Error::other);
    let (command, confidential) = if variable("MESOS_FRAMEWORK_ID")? == BUILT_IN {
        (None, Option::<Confidential>::deserialize(&info)?)
    } else {
        (Field("command", &info).maybe(Command::read).map_err(io::Error::other)?, None)
    };
    let port =
        variable("MESOS_AGENT_ENDPOINT")?.rsplit(':').next().and_then(|text| text.parse().ok());
    let port = port.ok_or_else(|| io::Error::other("MESOS_AGENT_ENDPOINT has no port"))?;
    let ids = (id(&variable("MESOS_FRAMEWORK_ID")?), id(&variable("MESOS_EXECUTOR_ID")?));
    let sandbox = variable("MESOS_SANDBOX")?.into();
    let shared = Arc::new(Shared::new(sandbox, port, confidential.unwrap_or_default()).await?);
    if let Some(mask) = shared.setup.umask {
        umask(Mode::from_raw_mode(mask as _));
    }
    shared.children.start_reaping()?;
    let mut terminate = signal(SignalKind::terminate())?;
    let run = async {
        let Some(command) = &command else {
            let (executor, changed) = Executor::new(shared.clone(), ids);
            executor.run(changed).await;
            return End { status: 0, failure: None };
        };
        match custom::start(&shared, command, &info).await {
            Ok(group) => End { status: group.wait().await.into_raw(), failure: None },
            Err(why) => End { status: -1, failure: Some(why.into()) },
        }
    };
    // The future is kept, because dropping it would kill a framework's executor without grace.
    let mut run = std::pin::pin!(run);
    let end = tokio::select! {
        end = &mut run => end,
        _ = terminate.recv() => End { status: Signal::TERM.as_raw(), failure: None },
    };
    shared.children.end_all(Duration::from_millis(GRACE_MS)).await;
    shared.finish(&end);
    Ok(())
}

/// A task that has not ended.
struct Running {
    /// The first task of its group.
    group: TaskId,
    kill: watch::Sender<Option<task::Kill>>,
}

impl Running {
    fn kill(&self, kill: task::Kill) {
        self.kill.send_replace(Some(kill));
    }
}

struct Executor {
    shared: Arc<Shared>,
    /// The framework id and the executor id.
    ids: (Value, Value),
    tasks: BTreeMap<TaskId, Running>,
    unacknowledged_tasks: BTreeSet<TaskId>,
    unacknowledged_updates: Vec<(TaskId, Status)>,
    changes: mpsc::Sender<(TaskId, Status)>,
    is_ending: bool,
}

impl Executor {
    fn new(shared: Arc<Shared>, ids: (Value, Value)) -> (Self, mpsc::Receiver<(TaskId, Status)>) {
        let (changes, changed) = mpsc::channel(16);
        let executor = Self {
            shared,
            ids,
            tasks: BTreeMap::new(),
            unacknowledged_tasks: BTreeSet::new(),
            unacknowledged_updates: Vec::new(),
            changes,
            is_ending: false,
        };
        (executor, changed)
    }

    async fn run(mut self, mut changed: mpsc::Receiver<(TaskId, Status)>) {
        let (mut last_contact, mut is_abandoned) = (Instant::now(), false);
        let mut is_first = true;
        while !(self.is_ending
            && self.tasks.is_empty()
            && (is_abandoned || self.unacknowledged_updates.is_empty()))
        {
            let answer = match std::mem::take(&mut is_first) {
                true => self.subscribe().await,
                false => self.subscribe_again().await,
            };
            match answer {
                Ok(answer) if answer.status() == StatusCode::OK => {
                    // Errors are ignored: the next subscription carries everything unacknowledged.
                    self.listen(Events::of(answer), &mut changed).await.ok();
                    last_contact = Instant::now();
                }
                answer => {
                    let is_unknown =
                        answer.is_ok_and(|response| response.status() == StatusCode::BAD_REQUEST);
                    is_abandoned |= is_unknown
                        || last_contact.elapsed() > RECOVERY
                        || !self.shared.sandbox.exists();
                    sleep(RETRY_INTERVAL).await;
                }
            }
            if is_abandoned {
                self.shut_down();
            }
            std::iter::from_fn(|| changed.try_recv().ok())
                .for_each(|(task, status)| drop(self.queue_update(task, status)));
        }
    }

    async fn call(&self, kind: &str, body: Value) -> io::Result<Response> {
        let mut call = typed(kind, body);
        (call["framework_id"], call["executor_id"]) = self.ids.clone();
        call["token"] = self.shared.setup.token.as_str().into();
        timeout(REQUEST_TIMEOUT, ask_local(self.shared.port, ROUTE, Ask::Post(&call))).await?
    }

    /// While the agent is down, any user can listen on its port and pose as the agent.
    async fn subscribe_again(&self) -> io::Result<Response> {
        let connect = TcpStream::connect(("127.0.0.1", self.shared.port));
        let probe = Stream::from(timeout(REQUEST_TIMEOUT, connect).await??);
        PlainAccess::default().admit_server(&probe).map_err(io::Error::other)?;
        drop(probe);
        self.subscribe().await
    }

    async fn subscribe(&self) -> io::Result<Response> {
        let updates = self
            .unacknowledged_updates
            .iter()
            .map(|(task, update)| json!({ "status": write::status(task, None, None, update) }));
        let tasks = Value::from_iter(
            self.unacknowledged_tasks.iter().map(|task| json!({ "task_id": id(task) })),
        );
        self.call("SUBSCRIBE", json!({ "unacknowledged_tasks": tasks, "unacknowledged_updates": Value::from_iter(updates) })).await
    }

    async fn listen(
        &mut self,
        mut events: Events,
        changed: &mut mpsc::Receiver<(TaskId, Status)>,
    ) -> io::Result<()> {
        let carried: Vec<_> =
            self.unacknowledged_updates.iter().map(|(_, status)| status.uuid).collect();
        let again = Instant::now() + 5 * RETRY_INTERVAL;
        while !(self.is_ending && self.tasks.is_empty() && self.unacknowledged_updates.is_empty()) {
            // Updates in the subscription may have been refused. They are sent again before any
            // newer one.
            let is_behind = self
                .unacknowledged_updates
                .iter()
                .any(|(_, status)| carried.contains(&status.uuid));
            tokio::select! {
                event = events.next() => self.handle_event(Field("event", &event?)).map_err(io::Error::other)?,
                () = sleep_until(again), if is_behind => return Ok(()),
                Some((task, status)) = changed.recv(), if !is_behind => {
                    let update = self.queue_update(task, status);
                    if !self.call("UPDATE", json!({ "status": update })).await?.status().is_success() {
                        // The agent has no room for the update yet. The next subscription carries
                        // it.
                        sleep(RETRY_INTERVAL).await;
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    fn handle_event(&mut self, event: Field<'_>) -> Result<(), ErrorMessage> {
        match event.at("type").text()? {
            "LAUNCH" => self.launch(&[event.at("launch").at("task")])?,
            "LAUNCH_GROUP" => {
                self.launch(&event.at("launch_group").at("task_group").at("tasks").each(Ok)?)?;
            }
            "KILL" => {
                let grace_ms = event.at("kill").at("kill_policy").grace_ms()?;
                self.kill_group(&event.at("kill").at("task_id").id()?, task::Kill::Asked(grace_ms));
            }
            "ACKNOWLEDGED" => {
                let uuid = Some(event.at("acknowledged").at("uuid").uuid()?);
                self.unacknowledged_updates.retain(|(_, status)| status.uuid != uuid);
                self.unacknowledged_tasks.remove(&event.at("acknowledged").at("task_id").id()?);
            }
            "SHUTDOWN" => self.shut_down(),
            _ => {}
        }
        Ok(())
    }

    fn launch(&mut self, infos: &[Field<'_>]) -> Result<(), ErrorMessage> {
        for info in infos {
            let (id, group): (TaskId, _) = (info.at("task_id").id()?, infos[0].at("task_id").id()?);
            let (kill, killed) = watch::channel(None);
            self.tasks.insert(id.clone(), Running { group, kill });
            self.unacknowledged_tasks.insert(id.clone());
            let (shared, changes) = (self.shared.clone(), self.changes.clone());
            synod_io::task::spawn(task::run(shared, id, info.1.clone(), killed, changes));
        }
        Ok(())
    }

    fn kill_group(&self, task: &TaskId, kill: task::Kill) {
        let group = self.tasks.get(task).map(|running| &running.group);
        self.tasks
            .values()
            .filter(|running| Some(&running.group) == group)
            .for_each(|running| running.kill(kill));
    }

    fn shut_down(&mut self) {
        if !std::mem::replace(&mut self.is_ending, true) {
            self.tasks.values().for_each(|running| running.kill(task::Kill::Within(GRACE_MS)));
        }
    }

    /// Turns a status change into an update, and keeps it until it is acknowledged.
    fn queue_update(&mut self, task: TaskId, mut status: Status) -> Value {
        if status.state.is_terminal() {
            if status.state != State::Finished {
                self.kill_group(&task, task::Kill::Asked(None));
            }
            self.tasks.remove(&task);
        }
        // If the health flaps while the agent is down, only the latest change is needed.
        if self.unacknowledged_updates.iter().filter(|(id, _)| *id == task).count() >= 8 {
            let newest = self.unacknowledged_updates.iter().rposition(|(id, _)| *id == task);
            self.unacknowledged_updates.remove(newest.expect("there are eight"));
        }
        status.uuid = Some(u128::from(random::u64()) << 64 | u128::from(random::u64()));
        let update = write::status(&task, None, None, &status);
        self.unacknowledged_updates.push((task, status));
        update
    }
}

#[cfg(test)]
mod tests {
    use synod_tasks_client::recordio::record;
    use synod_tasks_core::{ContainerId, Source};
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::record::Record;
    use synod_sandbox::process::Process;

    #[tokio::test]
    async fn an_unacknowledged_update_is_resent_despite_other_traffic() {
        let agent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (home, container) = (tempfile::tempdir().unwrap(), ContainerId(1));
        std::fs::create_dir(home.path().join("pids")).unwrap();
        let process = Process::of(std::process::id() as i32).unwrap();
        Record { process, setup: None }.write(home.path(), container).unwrap();
        let sandbox = crate::sandbox::path(home.path(), container);
        let port = agent.local_addr().unwrap().port();
        let shared = Shared::new(sandbox, port, Confidential::default()).await.unwrap();
        let (mut executor, mut changed) =
            Executor::new(shared.into(), (id("framework"), id("executor")));
        executor.queue_update("task".into(), Status::new(State::Finished, Source::Executor, 0));
        let chatter = async {
            let (mut stream, _) = agent.accept().await.unwrap();
            // An accepted socket starts as readable, so only a peek waits for the request.
            stream.peek(&mut [0]).await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            for _ in 0..3_000 {
                // The executor may just have disconnected.
                stream.write_all(&record(&json!({ "type": "MESSAGE" }))).await.ok();
                sleep(Duration::from_millis(10)).await;
            }
        };
        let listen = async {
            let events = Events::of(executor.subscribe().await.unwrap());
            executor.listen(events, &mut changed).await.unwrap();
        };
        tokio::select! {
            () = listen => {}
            () = chatter => panic!("it never subscribes again"),
        }
    }
}
