//! Fake agents that report running tasks over real links: `crowd AGENTS FRAMEWORKS TASKS ADDRESS…`.
//!
//! Whenever all have registered, the program prints the time of the last registration.
//! `benches/tasks/run` kills masters meanwhile.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use rustix::process::{Resource::Nofile, getrlimit, setrlimit};
use synod_io::random;
use synod_tasks_client::http::Masters;
use synod_tasks_client::link::{Down, Up, connect};
use synod_tasks_client::now_ms;
use synod_tasks_core::agent::PING_MS;
use synod_tasks_core::routes::CONFIRM_ATTRIBUTE;
use synod_tasks_core::{
    AgentInfo, ContainerId, Registration, Report, Resource, Resources, Source, State, Status, Task,
    ToAgent, ToMaster,
};
use tokio::time::{sleep, timeout};

static REGISTERED: AtomicU64 = AtomicU64::new(0);

fn resources(cpus: u64, mem: u64) -> Resources {
    [Resource::scalar("cpus", cpus), Resource::scalar("mem", mem)].into_iter().collect()
}

fn registration(agent: u64, frameworks: u64, tasks: u64) -> Registration {
    let status = Arc::new(Status::new(State::Running, Source::Executor, now_ms()));
    let report = |number| {
        let task = Task {
            key: (format!("f{}", number / tasks).into(), format!("task-{agent}-{number}").into()),
            name: "task".into(),
            role: "*".into(),
            resources: resources(100, 32_000),
            container: ContainerId(random::u64()),
            executor: None,
        };
        Report { task: Arc::new(task), status: status.clone(), pending: None }
    };
    let (hostname, resources) = (format!("host{agent}").into(), resources(64_000, 64_000_000));
    Registration {
        id: format!("agent-{agent}").into(),
        cluster: None,
        session: (1, 0),
        info: Arc::new(AgentInfo {
            hostname,
            resources,
            attributes: [(CONFIRM_ATTRIBUTE.into(), "1".into())].into(),
            isolation: "".into(),
        }),
        trouble: None,
        tasks: (0..frameworks * tasks).map(report).collect(),
        containers: Vec::new(),
    }
}

/// Serves one link until it breaks.
async fn attend(
    masters: &mut Masters,
    registration: &mut Arc<Registration>,
    agents: u64,
) -> io::Result<()> {
    let ((mut reader, mut writer), _) = connect(masters).await?;
    Arc::make_mut(registration).session.1 += 1;
    writer.push(&Up::Message(ToMaster::Register(registration.clone())));
    writer.flush().await?;
    loop {
        match reader.receive().await? {
            Down::Message(ToAgent::Registered { .. }) => break,
            Down::Masters { .. } | Down::Measure { .. } => {}
            _ => return Ok(()),
        }
    }
    if REGISTERED.fetch_add(1, Relaxed) + 1 == agents {
        println!("{{\"last_ms\": {}}}", now_ms());
    }
    let ended: io::Result<()> = async {
        loop {
            match timeout(Duration::from_millis(PING_MS), reader.receive::<Down>()).await {
                Ok(received) => drop(received?),
                Err(_) => {
                    writer.push(&Up::Message(ToMaster::Ping { trouble: None }));
                    writer.flush().await?;
                }
            }
        }
    }
    .await;
    REGISTERED.fetch_sub(1, Relaxed);
    ended
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    let words: Vec<_> = std::env::args().skip(1).collect();
    let numbers: Vec<u64> = words.iter().map_while(|word| word.parse().ok()).collect();
    let [agents, frameworks, tasks] = numbers[..] else {
        return Err(io::Error::other("usage: crowd AGENTS FRAMEWORKS TASKS ADDRESS…"));
    };
    let mut files = getrlimit(Nofile);
    files.current = files.maximum;
    setrlimit(Nofile, files)?;
    for agent in 0..agents {
        let mut masters = Masters::new(words[3..].to_vec());
        let mut registration = Arc::new(registration(agent, frameworks, tasks));
        tokio::spawn(async move {
            let mut failures = 0;
            loop {
                let before = registration.session;
                attend(&mut masters, &mut registration, agents).await.ok();
                failures = if registration.session == before { failures + 1 } else { 0 };
                sleep(synod_tasks_client::link::pause(failures)).await;
            }
        });
    }
    std::future::pending().await
}
