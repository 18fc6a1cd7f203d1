//! The torture workload for the cluster manager.
//!
//! Each client starts one app and keeps changing its number of instances, which is at least one.
//! Every task appends its id and pid to a file when it starts. The checker thus sees the real
//! processes, independently of what masters and agents report.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::json;
use synod_engine::Random;
use synod_error::ErrorMessage;
use synod_harness::workload::{Calls, Live, Outcome, Server, Workload};
use synod_io::sync::lock;
use synod_kit::torture::{
    Checked, Descendant, Kind, POLL_INTERVAL, Service, Target, Verdict, inject_into_nodes,
    keep_violation, log_uniform,
};
use synod_sim::Rng;
use synod_tasks_client::api::{Done, Overview, Scale, Submit, to_json};
use synod_tasks_client::http::{Ask, Masters, body};
use synod_tasks_core::State;
use tokio::time::{Instant, sleep, timeout};

mod checker;
mod observer;

use observer::Observer;

/// Timeout of a request. `Masters` repeats a request after 5 s of silence, and the first copy could
/// then still take effect after the acknowledgement. This timeout is shorter to exclude that.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

const MAX_INSTANCES: u64 = 3;

/// The program of each task. It ends by itself only after the torture process (`$2`) has.
const SCRIPT: &str = r#"echo "$MESOS_TASK_ID $$" >> "$1"; while kill -0 "$2"; do sleep 2; done"#;

/// The cluster manager workload of one round.
pub(crate) struct Tasks {
    /// The prefix of the apps' names.
    prefix: String,
    observer: Mutex<Observer>,
}

/// Sets the number of instances of an app.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    app: String,
    instances: u64,
    /// Whether the app may not exist yet.
    is_start: bool,
}

impl Tasks {
    /// Creates a workload whose tasks record their starts in `dir`.
    pub(crate) fn new(prefix: String, dir: &Path) -> Self {
        Self { prefix, observer: Mutex::new(Observer::new(dir.join("starts"))) }
    }

    /// Sends a call, and records it for the checker.
    async fn send(&self, masters: &mut Masters, call: &Call) -> Result<(), ErrorMessage> {
        let Call { app, instances, is_start } = call.clone();
        let (route, message) = if is_start {
            let starts = lock(&self.observer).path().display().to_string();
            let arguments = ["sh", "-c", SCRIPT, "sh", &starts, &std::process::id().to_string()];
            let command = json!({ "shell": false, "value": "/bin/sh", "arguments": arguments });
            let start = Submit {
                name: app.clone(),
                // A fixed request id makes a repeated start a no-op.
                request: Some(1),
                resources: [("mem".into(), 32.into())].into(),
                instances: Some(instances as u32),
                task: json!({ "command": command }),
                ..Submit::default()
            };
            ("/tasks/run", to_json(&start))
        } else {
            (
                "/tasks/scale",
                to_json(&Scale { name: app.as_str().into(), instances: instances as u32 }),
            )
        };
        let index = lock(&self.observer).invoke(app, instances);
        request::<Done>(masters, route, Ask::Post(&message)).await?;
        lock(&self.observer).acknowledge(index);
        Ok(())
    }

    /// Waits until the master's view, the real processes and the requested counts all agree.
    async fn converge(&self, masters: &mut Masters, within: Duration) -> Result<(), Verdict> {
        let deadline = Instant::now() + within;
        loop {
            let overview = request::<Overview>(masters, "/tasks/overview", Ask::Get).await;
            self.poll_failure().map_or(Ok(()), Err)?;
            let result =
                overview.map_err(|why| Verdict::Stalled(why.into())).and_then(|overview| {
                    let counts = overview.apps.iter().map(|app| (&*app.name, app.instances.into()));
                    let running = overview.tasks.iter().filter(|task| task.state == State::Running);
                    let running = running.map(|task| &*task.id).collect();
                    checker::check_convergence(
                        &lock(&self.observer).history,
                        &counts.collect(),
                        &running,
                    )
                });
            if result.is_ok() || Instant::now() > deadline {
                return result;
            }
            sleep(2 * POLL_INTERVAL).await;
        }
    }
}

impl Workload for Tasks {
    type Call = Call;
    type Answer = ();
    /// The client's previous call, or its start until that is acknowledged.
    type Client = Call;

    fn client(&self, number: u64) -> Call {
        Call { app: format!("{}-{number}", self.prefix), instances: 2, is_start: true }
    }

    fn draw(&self, call: &mut Call, rng: &mut Rng) -> Call {
        if !call.is_start {
            call.instances = rng.between(1, MAX_INSTANCES);
        }
        call.clone()
    }

    fn ended(&self, next: &mut Call, _: &Call, outcome: &Outcome<()>) {
        next.is_start &= *outcome != Outcome::Done(());
    }

    fn is_read(&self, _: &Call) -> bool {
        false
    }
}

impl Live for Tasks {
    type Connection = tokio::sync::Mutex<Masters>;

    async fn connect(&self, servers: &[Server], _: u64) -> Result<Self::Connection, String> {
        Ok(connect(servers).into())
    }

    async fn call(&self, masters: &Self::Connection, call: &Call) -> Outcome<()> {
        let sent = self.send(&mut *masters.lock().await, call).await;
        sent.map_or_else(|why| Outcome::Unknown(why.into()), Outcome::Done)
    }
}

impl Service for Tasks {
    const MIN_WRITES: u64 = 5;

    async fn inject(
        &self,
        kind: Kind,
        target: &Target,
        random: &mut Random,
    ) -> Result<(), Verdict> {
        match kind {
            Kind::Agent => disturb_agent(target, random).await,
            Kind::Task => {
                if let Some(id) = lock(&self.observer).kill_any(random) {
                    drop(target.timeline.fault(Kind::Task, id));
                }
            }
            _ => inject_into_nodes(kind, target, random).await?,
        }
        Ok(())
    }

    fn poll_failure(&self) -> Option<Verdict> {
        let observed = lock(&self.observer).observe();
        observed.err().map(|error| Verdict::Died(format!("tasks cannot be observed: {error}")))
    }

    fn final_call(&self, _: &mut Call) -> Option<Call> {
        None
    }

    /// Waits for every app to reach its count, then stops all apps and waits until no task is left.
    async fn inspect(
        &self,
        servers: &[Server],
        _: &[Arc<Self::Connection>],
        within: Duration,
    ) -> Result<(), Verdict> {
        let mut masters = connect(servers);
        self.converge(&mut masters, within).await?;
        let (apps, deadline) =
            (lock(&self.observer).history.started_apps(), Instant::now() + within);
        for app in apps {
            let call = Call { app, instances: 0, is_start: false };
            while let Err(why) = self.send(&mut masters, &call).await {
                if Instant::now() > deadline {
                    return Err(Verdict::Stalled(format!("{} cannot be stopped: {why}", call.app)));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        self.converge(&mut masters, within).await
    }

    fn check(&self, _: Calls<Self>, kept: &Path) -> Checked {
        let history = &lock(&self.observer).history;
        let unknown = history.scales.iter().filter(|scale| scale.acknowledged.is_none()).count();
        Checked {
            operations: (history.scales.len() + history.runs.len()) as u64,
            unknown: unknown as u64,
            verdict: keep_violation(checker::check(history), &[history], kept),
        }
    }
}

fn connect(servers: &[Server]) -> Masters {
    Masters::new(servers.iter().filter_map(|server| server.http.clone()).collect())
}

/// Sends a request to the master, and returns its JSON response.
async fn request<T: DeserializeOwned>(
    masters: &mut Masters,
    route: &str,
    ask: Ask<'_>,
) -> Result<T, ErrorMessage> {
    let exchange = async {
        let response = masters.ask(route, ask).await?;
        let is_success = response.status().is_success();
        let bytes = body(response).await?;
        match is_success {
            true => Ok(serde_json::from_slice(&bytes)?),
            false => Err(std::io::Error::other(String::from_utf8_lossy(&bytes))),
        }
    };
    let response = timeout(REQUEST_TIMEOUT, exchange).await.map_err(|_| "no master responds")?;
    response.map_err(ErrorMessage::new)
}

/// Kills the agent of a node, which restarts it, or suspends the agent for a while.
async fn disturb_agent(target: &Target, random: &mut Random) {
    let Some(reserved) = target.victim(random).await else { return };
    let (node, pid) = (reserved.node, target.cluster().pid(reserved.node));
    let Some(agent) = pid.and_then(|pid| Descendant::find_by_argument(pid, "agent-process")) else {
        return;
    };
    if random.below(3) > 0 {
        let _fault = target.timeline.fault(Kind::Agent, format!("of node {node}, killed"));
        agent.kill();
    } else {
        let _fault = target.timeline.fault(Kind::Agent, format!("of node {node}, suspended"));
        let _suspension = agent.suspend();
        // Pauses last up to 20 s, so some exceed the 15 s after which the master declares an agent
        // unreachable.
        target.sleep_until_healing(log_uniform(random, 300, 20_000)).await;
    }
}
