//! The cluster manager in a node: a master, and an agent beside it in a process of its own.

use synod_agent::{Config, Seat, Supervisor};
use synod_engine::{GroupId, NodeId, Sound};
use synod_node::Hosted;
use synod_runtime::{AnySeed, Handle, Oneshot};
use synod_tasks::{Duty, Replicated};
use tokio::sync::oneshot;

use crate::{Backup, Base, Front, Offline, Service, load};

pub(crate) const SERVICE: Service = Service {
    name: "tasks",
    group: GroupId(6),
    seed,
    shown: None,
    offline: Offline::of::<synod_node::Neutral>(),
    backup: Backup::State(|chunks, at| load(chunks, at, <Replicated>::resume_beyond)),
    tries: &[],
    hints: &[
        "{synod} tasks run --name hello --wait{cluster} -- echo hello",
        "curl -L http://{http}/state    # frameworks of Mesos take {http}; the page is http://{http}/tasks/",
    ],
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, String> {
    let (id, dir, group) = (base.node.node, base.node.dir.clone(), service.group);
    let config = Config::read(&dir)?;
    let empty = Replicated::new(config.policy(), Sound);
    base.front(move |node, file| {
        let Some(address) = &file.me().http else {
            // One that joins hosts every service, though its cluster may have no tasks.
            let why = "tasks are served on the HTTP port: give this [[node]] an http address";
            return file.joins_all_services().then(Front::default).ok_or_else(|| why.into());
        };
        let master = node.group(group).expect("the node was started with this seed");
        let addresses =
            || file.nodes.iter().filter_map(|it| Some((NodeId(it.id), it.http.clone()?)));
        let shown = synod_mesos::open(id, addresses().collect(), master.clone());
        let (masters, host) = (addresses().map(|it| it.1).collect(), address.rsplit_once(':'));
        let seat = Seat { dir, masters, node: Some(id.0), host: host.map(|it| it.0.into()) };
        let (stop, stopped) = oneshot::channel();
        let agent = config.has_agent().then(|| tokio::spawn(run_agent(master, seat, stopped)));
        let stop = async move {
            drop(stop);
            if let Some(agent) = agent {
                agent.await.expect("the supervisor does not panic");
            }
        };
        Ok(Front { shown: Some(Hosted::new(shown)), stop: Some(Box::pin(stop)) })
    });
    Ok(vec![base.seed::<_, Oneshot<_>, Duty>(service, empty)])
}

/// Not before the cluster turns out to have the service: a node must not run programs unasked.
async fn run_agent(
    master: Handle<Replicated, Oneshot<Replicated>>,
    seat: Seat,
    mut stop: oneshot::Receiver<()>,
) {
    let mut changes = master.changes();
    tokio::select! {
        _ = changes.wait_for(|it| !it.log.members.is_empty()) => {}
        _ = &mut stop => return,
    }
    match Supervisor::take(seat).await {
        Ok(supervisor) => supervisor.run(async { drop(stop.await) }).await,
        Err(error) => tracing::error!(%error, "this node runs no agent"),
    }
}
