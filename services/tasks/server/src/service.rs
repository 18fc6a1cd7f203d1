//! The cluster manager in a node: a master, and an agent beside it in a process of its own.

use std::sync::Arc;
use std::time::Duration;

use synod_engine::NodeId;
use synod_error::ErrorMessage;
use synod_http::Hosted;
use synod_io::task::{next_tick, spawn_blocking};
use synod_runtime::{AnySeed, DiskReserve, Handle, Oneshot};
use synod_service::backup::{Facts, StateBackup, load};
use synod_service::{Attachment, Base, Front, Offline, Profile, Service};
use synod_tasks_agent::{Config, Ending, Failures, Placement, Stop, Supervisor};
use synod_tasks_core::{Duty, Replicated};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::TasksLifecycle;
use crate::piece_folder::PieceFolder;

/// Pause before the next attempt to take the agent's directory.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// The pause of an agent that is not started again while its node runs.
const UNTIL_RESTART: Duration = Duration::from_secs(u32::MAX as u64);

const HAS_AGENTS: bool = cfg!(target_os = "linux");
const WITHOUT_AGENTS: &str =
    "tasks: the agents are left out, because they need Linux. No task runs here.";

pub static DECLARATION: Service = Service {
    offline: Offline::of::<TasksLifecycle>(),
    backup: BACKUP,
    startup_text: if HAS_AGENTS { None } else { Some(|_| WITHOUT_AGENTS.into()) },
    hints: match HAS_AGENTS {
        true => &["{synod} tasks run --name hello --wait{cluster} -- echo hello"],
        false => &[],
    },
    ..Service::new::<Replicated>(Profile::new("tasks"), 6, |base, service| Ok(seed(base, service)?))
};

const BACKUP: StateBackup = StateBackup {
    // Task ids continue from the backup and stay short. They are unique within a cluster.
    load: |chunks, at| load(chunks, at, |state: &mut Replicated, _| state.resume_beyond(0)),
    facts: |frozen| {
        let (.., registry) =
            frozen.state::<<Replicated as synod_consensus::StateMachine>::Frozen>()?;
        let apps = registry.apps.iter();
        let apps =
            apps.filter_map(|(name, app)| Some((name.to_string(), app.instances_to_resume()?)));
        Some(Facts::from_iter([("instances".to_owned(), apps.collect())]))
    },
    hint: Some(
        "Apps are stopped. Once all machines and data are back, start them as they were: {synod} tasks resume",
    ),
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, ErrorMessage> {
    let (id, dir, group) = (base.node.node, base.node.dir.clone(), service.group);
    let config = Config::read(&dir)?;
    let pieces = Arc::new(PieceFolder::open(&dir, base.reserve.clone()));
    let empty = Replicated::new(config.policy()).with_storage(pieces);
    let reserve_bytes = Some(base.node.limits.disk_reserve_bytes);
    let reserve = base.reserve.clone();
    let mut seed = base.seed::<_, Oneshot<_>, Duty>(service, empty);
    let duties = seed.connect_duties::<_, Oneshot<Replicated>, Duty>();
    let duties = duties.expect("the seed was just made with these duties");
    base.front(move |node, file| {
        // A node that joins hosts every service, though its cluster may have no tasks.
        let Some(address) = &file.me().http else { return Ok(Front::default()) };
        let master = node.group(group).expect("the node was started with this seed");
        let addresses = || {
            file.nodes.iter().filter_map(|member| Some((NodeId(member.id), member.http.clone()?)))
        };
        let (shown, lifecycle) =
            crate::start(id, addresses().collect(), master.clone(), duties, dir.clone());
        if let Some(dns) = config.dns(file.listen().0)? {
            crate::dns::start(&dns, master.clone(), address.clone()).map_err(|error| {
                format!("tasks.toml: cannot answer DNS at {}: {error}", dns.listen)
            })?;
        }
        let agent_config = Placement {
            node: Some(id.0),
            host: address.rsplit_once(':').map(|(host, _)| host.into()),
            incarnation: Some(node.identity().incarnation.0),
            reserve_bytes,
            ..Placement::new(dir, addresses().map(|(_, address)| address).collect())
        };
        let (stop, stopped) = oneshot::channel();
        let agent = run_agent(master, agent_config, reserve, lifecycle.failures(), stopped);
        let agent = config.has_agent().then(|| tokio::spawn(agent));
        let mut interrupts = signal(SignalKind::interrupt()).map_err(|error| error.to_string())?;
        let stop = async move {
            // Ctrl-C and `synod down` send SIGINT. Every other stop is the first half of a restart.
            let is_interrupted = timeout(Duration::ZERO, interrupts.recv()).await.is_ok();
            stop.send(if is_interrupted { Stop::Shutdown } else { Stop::Restart }).ok();
            if let Some(agent) = agent {
                agent.await.expect("the supervisor does not panic");
            }
        };
        let front = lifecycle.front.clone();
        let attach = move |node: &Attachment<'_>| {
            front.attach_security(node.http.security());
        };
        let shown = Hosted::new(shown).with_lifecycle(lifecycle);
        Ok(Front { shown: Some(shown), stop: Some(Box::pin(stop)), attach: Some(Box::new(attach)) })
    });
    Ok(vec![seed])
}

/// Runs the agent once the cluster is known to have the service. A node must not run programs
/// unless configured to.
async fn run_agent(
    master: Handle<Replicated, Oneshot<Replicated>>,
    agent_config: Placement,
    reserve: DiskReserve,
    failures: Failures,
    mut stop: oneshot::Receiver<Stop>,
) {
    let take = async {
        master.changes().wait_for(|status| !status.log.members.is_empty()).await.ok();

        // The new agent of a node that lacks its volume would register with the others' master.
        let founding = master.node().founding();
        master.changes().wait_for(|_| !founding.is_pending()).await.ok();
        loop {
            match Supervisor::take(agent_config.clone()).await {
                Ok(supervisor) => return supervisor,
                Err(error) => {
                    tracing::error!(%error, "this node runs no agent");
                    failures.record(error.to_string(), RETRY_PAUSE);
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    };
    let supervisor = tokio::select! {
        supervisor = take => supervisor,
        _ = &mut stop => return,
    };
    let stop = async { stop.await.unwrap_or(Stop::Restart) };
    tokio::select! {
        ending = supervisor.run(stop, Some(master.health().clone()), &failures) => {
            if ending == Ending::Duplicate {
                failures.record(Ending::DUPLICATE_MESSAGE.into(), UNTIL_RESTART);
            }
        }
        () = share_reserve(&agent_config, &reserve) => {}
    }
}

/// Keeps the agent within the service's share of the disk, which varies. Never returns.
async fn share_reserve(agent: &Placement, reserve: &DiskReserve) {
    const INTERVAL: Duration = Duration::from_secs(2);
    loop {
        let (dir, reserve) = (agent.dir.clone(), reserve.clone());
        // After a failure, the next round tries again.
        spawn_blocking(move || synod_tasks_agent::publish_reserve(&dir, &reserve)).await.ok();
        next_tick(INTERVAL).await;
    }
}
