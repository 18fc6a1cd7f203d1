//! Keeps a node with `[tls]` in line with the cluster's trust.
//!
//! | part | work |
//! |---|---|
//! | `mode` | remembers that the cluster is secure, and stops a node that would serve it in plain |
//! | `revocations` | replicates the node's lists, and remembers the cluster's |
//! | `roster` | with the cluster's own authority: follows the roster, and renews the node's certificate |
//! | `members` | on the leader: promotes newcomers, and dismisses machines that have left |
//!
//! Each part compares what is with what should be, so a failed step is repeated by the next round.

mod members;
mod mode;
pub(crate) mod revocations;
mod roster;

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use synod_cluster::config::Node;
use synod_engine::{NodeId, SmallMap};
use synod_error::ErrorMessage;
use synod_http::backup::external::ExternalData;
use synod_http::{HttpServer, Lifecycle};
use synod_io::clock;
use synod_io::sync::lock;
use synod_io::task::spawn_blocking;
use synod_lifecycle::{ClusterState, Departure, DiskUsage, Health, Problem};
use synod_rights::Rights;
use synod_rights::trust::TrustCommand;
use synod_runtime::Outcome;
use synod_tls::Tls;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::clock::WorkerClocks;
use crate::folder::Folder;
use crate::grants;
use crate::refusal::Refusal;
use crate::routes::Group;
use crate::settings::Settings;
pub(crate) use mode::OPENING_S;

/// Pause between two rounds of each part.
const INTERVAL: Duration = Duration::from_millis(500);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) struct Keeper {
    pub(crate) node: Node,
    pub(crate) settings: Settings,
    pub(crate) group: Group,
    /// `None` with an outside authority.
    pub(crate) folder: Option<Folder>,
    rights: watch::Receiver<Option<Rights>>,
    http: OnceLock<HttpServer>,
    /// Locked while the node's files are written.
    files: Mutex<Files>,
    roster: Mutex<Option<Arc<synod_rights::trust::Roster>>>,
    /// The failures of the last round, by kind.
    problems: Mutex<SmallMap<&'static str, Problem>>,
    pub(crate) worker_clocks: Mutex<WorkerClocks>,
}

#[derive(Default)]
struct Files {
    revocations: revocations::Stored,
    roster: roster::Stored,
}

impl Keeper {
    pub(crate) fn new(
        node: &Node,
        group: Group,
        rights: watch::Receiver<Option<Rights>>,
    ) -> Result<Arc<Self>, ErrorMessage> {
        let (http, files, roster, problems, worker_clocks) = Default::default();
        let settings = Settings::of(node)?;
        let folder = Folder::of(node);
        let node = node.clone();
        Ok(Arc::new(Self {
            node,
            settings,
            group,
            folder,
            rights,
            http,
            files,
            roster,
            problems,
            worker_clocks,
        }))
    }

    /// Starts the work. Call it before the node serves.
    pub(crate) fn start(self: Arc<Self>, http: &HttpServer) {
        self.http.get_or_init(|| http.clone());
        self.update_files();
        let stopping = http.stopping();
        synod_io::task::spawn(async move {
            tokio::select! {
                () = stopping => {}
                () = self.follow() => {}
                () = self.report() => {}
                () = self.fetch() => {}
                () = self.lead() => {}
            }
        });
    }

    pub(crate) fn http(&self) -> &HttpServer {
        self.http.get().expect("the keeper starts before the node serves")
    }

    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.http().security().tls()
    }

    /// The rights, once the node has caught up after its start.
    pub(crate) fn rights(&self) -> Option<Rights> {
        self.rights.borrow().clone()
    }

    async fn follow(self: &Arc<Self>) {
        let mut rights = self.rights.clone();
        loop {
            if let Ok(Err(_)) = timeout(INTERVAL, rights.changed()).await {
                // The group has stopped, and the certificate must still be renewed.
                sleep(INTERVAL).await;
            }
            self.apply().await;
        }
    }

    /// Takes the rights that the node has now into its TLS and its files.
    pub(crate) async fn apply(self: &Arc<Self>) {
        let keeper = self.clone();
        // An error means that the node is stopping.
        spawn_blocking(move || keeper.update_files()).await.ok();
    }

    fn update_files(&self) {
        let mut files = lock(&self.files);
        let rights = self.rights();
        let advice = "let the node's user write there, and check the disk; the node keeps trying";
        for (kind, outcome) in [
            (
                "revocations_unsaved",
                self.store_revocations(&mut files.revocations, rights.as_ref()),
            ),
            ("certificate_unrenewed", self.store_roster(&mut files.roster, rights.as_ref())),
            ("mode_unsaved", self.store_mode(rights.as_ref())),
        ] {
            let what = outcome.err().map(|error| format!("node {}: {error}", self.node.id));
            self.set_problem(kind, what.map(|what| Problem::error(kind, what, advice)));
        }
        self.set_problem("cluster_opening", rights.as_ref().and_then(mode::opening));
    }

    fn set_problem(&self, kind: &'static str, problem: Option<Problem>) {
        let mut problems = lock(&self.problems);
        let Some(problem) = problem else { return drop(problems.remove(kind)) };
        if !problems.contains_key(kind) {
            tracing::warn!("{}; {}", problem.what, problem.advice);
        }
        problems.insert(kind, problem);
    }

    /// Proposes what only this node knows.
    async fn report(&self) {
        let mut reported = revocations::Reported::default();
        loop {
            sleep(INTERVAL).await;
            let Some(rights) = self.rights() else { continue };
            self.report_revocations(&mut reported, &rights).await;
            for command in self.report_mode(&rights).into_iter().chain(self.report_record(&rights))
            {
                self.propose(&command).await.ok();
            }
        }
    }

    /// Makes a change. When it is done, this node has applied it.
    pub(crate) async fn propose(&self, command: &TrustCommand) -> Result<(), Refusal> {
        let now_s = match command {
            // This command needs the time only to drop expired keys, which a correction cannot undo.
            TrustCommand::Record(..) => clock::History::now().settled_ms() / 1_000,
            _ => clock::now_s(),
        };
        self.write(command.encode(now_s)).await
    }

    /// Like [`propose`](Self::propose), for any encoded command.
    pub(crate) async fn write(&self, command: Vec<u8>) -> Result<(), Refusal> {
        let write = self.group.write(command);
        match timeout(PROPOSAL_TIMEOUT, write).await.unwrap_or(Outcome::Unknown) {
            Outcome::Done(done) => done.map_err(Refusal::refused),
            Outcome::Refused(why) => Err(Refusal::unavailable(why)),
            Outcome::Unknown => Err(Refusal::Unknown),
        }
    }

    /// Records the time of a user's removal, so that a new user of that name inherits no certificate.
    pub(crate) async fn end_user(&self, user: &str) {
        // After a failure, only a revocation ends the certificates.
        self.propose(&TrustCommand::EndUser(user.into())).await.ok();
    }
}

/// The keeper's part in operating a cluster. All its data is in the log, or comes from other nodes.
pub(crate) struct KeeperLifecycle(pub(crate) Arc<Keeper>);

impl Lifecycle for KeeperLifecycle {
    fn external_data() -> Option<ExternalData> {
        None
    }

    async fn health(&self) -> Health {
        let mut health = Health::default();
        health.problems.extend(lock(&self.0.problems).values().cloned());
        health.problems.extend(lock(&self.0.worker_clocks).problem());
        health.problems.extend(self.0.rights().as_ref().and_then(grants::covering_siblings));
        health
    }

    async fn departure(&self, _: NodeId) -> Option<Departure> {
        Some(Departure::default())
    }

    async fn follow(&self, _: &ClusterState) {}

    async fn disk_usage(&self) -> DiskUsage {
        DiskUsage::default()
    }

    async fn reclaim(&self) {}
}
