//! Carries the reports of workers to the leader's duties, and their orders back.

use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use synod_engine::{NodeId, SmallMap, SmallSet};
use synod_http::Security;
use synod_io::sync::lock;
use synod_io::{clock, random};
use synod_mapreduce_client::link::{self, Down, Up};
use synod_mapreduce_core::cluster::{DutyInput, Jobs, Orders, SILENCE_MS, WorkerId};
use synod_net::Framed;
use synod_net::hello::Version;
use synod_runtime::{DutiesSender, Handle, Oneshot};
use synod_tls::Stream;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::timeout;

use crate::Duties;
use crate::names::Names;

/// Maximum number of workers. Each link needs a file descriptor of the leader.
const MAX_LINKS: usize = 500;
/// A link is closed when this many orders wait for its worker.
const MAX_QUEUED_ORDERS: usize = 1_024;

/// State shared by all routes.
pub(crate) struct Front {
    pub(crate) me: NodeId,
    addresses: SmallMap<NodeId, String>,
    pub(crate) group: Handle<Jobs, Oneshot<Jobs>>,
    pub(crate) draining: watch::Sender<SmallSet<NodeId>>,
    pub(crate) link_permits: Arc<Semaphore>,
    /// Knows the users. Set before the node serves requests.
    pub(crate) security: OnceLock<Arc<Security>>,
    /// The current run of the duties, if this node leads.
    run: Mutex<Option<Arc<Run>>>,
}

/// One run of the duties, with the links that were opened during it.
pub(crate) struct Run {
    inputs: DutiesSender<DutyInput>,
    links: Mutex<SmallMap<WorkerId, mpsc::Sender<Orders>>>,
    pub(crate) names: Names,
}

impl Front {
    pub(crate) fn new(
        me: NodeId,
        addresses: SmallMap<NodeId, String>,
        group: Handle<Jobs, Oneshot<Jobs>>,
    ) -> Arc<Self> {
        let (draining, security, run) = Default::default();
        let link_permits = Arc::new(Semaphore::new(MAX_LINKS));
        Arc::new(Self { me, addresses, group, draining, link_permits, security, run })
    }

    /// The HTTP address of a node.
    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        self.group.http_address(node).or_else(|| self.addresses.get(&node).cloned())
    }

    pub(crate) fn run(&self) -> Option<Arc<Run>> {
        lock(&self.run).clone()
    }

    /// Serves each run of the duties on this node, until the node stops.
    pub(crate) async fn serve_duties(self: Arc<Self>, mut duties: Duties) {
        while let Some(mut session) = duties.next_session().await {
            let (links, names) = Default::default();
            let run = Arc::new(Run { inputs: session.sender(), links, names });
            let mut draining = self.draining.subscribe();
            let send_inputs = async {
                let start =
                    DutyInput::Start { incarnation: random::u64(), now_ms: clock::now_ms() };
                run.inputs.send(start).await.ok()?;
                *lock(&self.run) = Some(run.clone());
                loop {
                    let nodes = draining.borrow_and_update().clone();
                    run.inputs.send(DutyInput::Draining(nodes)).await.ok()?;
                    draining.changed().await.ok()?;
                }
            };
            let deliver_orders = async {
                while let Some((worker, orders)) = session.recv().await {
                    let mut links = lock(&run.links);
                    if links.get(&worker).is_some_and(|link| link.try_send(orders).is_err()) {
                        links.remove(&worker);
                    }
                }
            };
            tokio::select! {
                None::<()> = send_inputs => {}
                () = deliver_orders => {}
            }
            *lock(&self.run) = None;
            lock(&run.links).clear();
        }
    }

    /// Serves a worker's link until it breaks or the run ends.
    pub(crate) async fn serve_link(
        &self,
        run: &Run,
        link: Framed<Stream>,
        version: Version,
        is_isolating: bool,
    ) -> io::Result<()> {
        let (mut reader, mut writer) = link.split();
        let members = self.group.status().log.members;
        let others = members.iter().map(|member| member.node).filter(|node| *node != self.me);
        let nodes = [self.me].into_iter().chain(others).filter_map(|node| self.address(node));
        link::send(&mut writer, version, &Down::Nodes { addresses: nodes.collect() }).await?;

        let silence = Duration::from_millis(SILENCE_MS);
        let mut frame = timeout(silence, link::receive(&mut reader, version)).await??;
        let info = match &frame {
            Up::Report(report) => &report.info,
            Up::Left { worker } => {
                return run.inputs.send(DutyInput::Left(*worker)).await.map_err(io::Error::other);
            }
        };
        let Some(hold) = run.names.claim(info).await else {
            link::send(&mut writer, version, &Down::Duplicate).await?;
            // Closing a link with unread reports would reset it, and could discard the refusal.
            loop {
                timeout(silence, link::receive::<Up>(&mut reader, version)).await??;
            }
        };

        let worker = info.id;
        let (sender, mut orders) = mpsc::channel(MAX_QUEUED_ORDERS);
        lock(&run.links).insert(worker, sender);
        let receive = async {
            loop {
                hold.send(())
                    .map_err(|_| io::Error::other("another link has the worker's name"))?;
                let input = match frame {
                    Up::Report(report) => DutyInput::Report { report, is_isolating },
                    Up::Left { worker } => DutyInput::Left(worker),
                };
                run.inputs.send(input).await.map_err(io::Error::other)?;
                frame = timeout(silence, link::receive(&mut reader, version)).await??;
            }
        };
        let send = async {
            while let Some(orders) = orders.recv().await {
                link::send(&mut writer, version, &Down::Orders(orders)).await?;
            }
            Ok(())
        };
        let ended = tokio::select! {
            ended = receive => ended,
            ended = send => ended,
        };
        drop(orders);
        // A newer link of the same worker stays.
        lock(&run.links).retain(|other, link| *other != worker || !link.is_closed());
        ended
    }
}
