//! Takes over the data of a stopped etcd cluster whose members' logs end at different positions.
//!
//! A member cannot tell from its own files whether it has every acknowledged write. All members
//! therefore start with an empty store, and serve no client until these steps are done:
//!
//! 1. Each member reports the end of etcd's log through synod's log.
//! 2. A member whose position is at least that of a majority has every committed entry, by the
//!    argument for Raft's elections (Raft 5.4.1). The most up-to-date one loads its users and keys.
//! 3. Users and keys each appear in one command, and only the first such command succeeds. All
//!    members thus get the same state, whatever their own files hold.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use synod_cluster::directory::{ADOPTION_FILE, is_adopting};
use synod_consensus::{Outcome, Refusal};
use synod_engine::NodeId;
use synod_http::HttpServer;
use synod_kv_core::mvcc::{Configure, Error, Import, Output, Read, Settings, Write};
use synod_kv_server::{CallError, Consistency};
use synod_rights::{Batch, Change};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::call::Api;
use crate::files::keys::Listing;
use crate::files::{self, Directory, Position};
use crate::{Code, Status, auth};

/// The entry of the store's metadata that ends the adoption.
const DONE: &str = "adoption/done";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval between warnings while the adoption waits.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a call waits for the adoption.
const CALL_TIMEOUT: Duration = Duration::from_secs(7);

const UNFINISHED: Status =
    Status::constant(Code::Unavailable, "synod: the members are still taking over etcd's data");

/// The contents of the file that exists until the adoption is complete.
#[derive(Serialize, Deserialize)]
struct Marker {
    report: Report,
    wal_dir: Option<PathBuf>,
}

/// The end of one member's files.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Report {
    position: Position,
    revision: u64,
}

/// Makes the node in `node_dir` take part in an adoption when it starts. `directory` was read from
/// the parent of the node's directory, with its log in `wal_dir`.
pub fn prepare_adoption(
    node_dir: &Path,
    directory: &Directory,
    wal_dir: Option<&Path>,
) -> io::Result<()> {
    let report = Report::of(directory);
    let marker = Marker { report, wal_dir: wal_dir.map(std::path::absolute).transpose()? };
    synod_io::file::write_durably(&node_dir.join(ADOPTION_FILE), &serde_json::to_vec(&marker)?)
}

impl Report {
    fn of(directory: &Directory) -> Self {
        Self { position: directory.position, revision: directory.contents.store.revision() }
    }
}

/// Keeps clients out until the adoption is complete.
pub(crate) struct Adoption {
    is_pending: AtomicBool,
}

impl Adoption {
    pub(crate) fn of(http: &HttpServer) -> Self {
        Self { is_pending: http.dir().is_some_and(is_adopting).into() }
    }

    pub(crate) fn check(&self) -> Result<(), Status> {
        if self.is_pending.load(Ordering::Acquire) { Err(UNFINISHED) } else { Ok(()) }
    }

    /// Waits a bounded time for the adoption.
    pub(crate) async fn wait(&self) -> Result<(), Status> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        while self.check().is_err() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        self.check()
    }
}

enum Obstacle {
    Waiting(&'static str),
    Failed(String),
}

impl From<CallError> for Obstacle {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Store(Error::NoImport) => Self::Waiting("another member has taken over"),
            CallError::Store(error) => Self::Failed(error.to_string()),
            _ => Self::Waiting("a majority of the members must run synod"),
        }
    }
}

fn failed(why: impl std::fmt::Display) -> Obstacle {
    Obstacle::Failed(why.to_string())
}

/// Does this member's part, and then lets clients in.
pub(crate) async fn run(api: &Api) {
    let Some(dir) = api.http.dir().filter(|_| api.adoption.check().is_err()) else { return };
    let mut warned_at = Instant::now();
    while let Err(obstacle) = step(api, dir).await {
        match obstacle {
            Obstacle::Waiting(why) if warned_at.elapsed() >= WARNING_INTERVAL => {
                tracing::warn!("etcd's data is not served yet: {why}");
                warned_at = Instant::now();
            }
            Obstacle::Waiting(_) => sleep(POLL_INTERVAL).await,
            Obstacle::Failed(why) => {
                tracing::error!("cannot take over etcd's data: {why}");
                sleep(RETRY_DELAY).await;
            }
        }
    }
    // A marker that stays only makes the next start check again.
    fs::remove_file(dir.join(ADOPTION_FILE)).ok();
    api.adoption.is_pending.store(false, Ordering::Release);
    tracing::info!(revision = api.store.revision(), "the cluster has taken over etcd's data");
}

async fn step(api: &Api, dir: &Path) -> Result<(), Obstacle> {
    let accounts = auth::accounts(api).map_err(failed)?;
    let read = api.store.read(Read::Settings, Consistency::Linearizable).await?;
    let Output::Settings(settings) = read.output else {
        unreachable!("each read names its output")
    };
    if settings.metadata.contains_key(DONE) {
        // The users came before that entry, but through a log of their own.
        let has_users = accounts.catch_up().await;
        return has_users.then_some(()).ok_or(Obstacle::Waiting("the users have no leader"));
    }

    let marker = fs::read(dir.join(ADOPTION_FILE)).map_err(failed)?;
    let marker: Marker = serde_json::from_slice(&marker).map_err(failed)?;
    let own = api.http.ids().1;
    if report_of(&settings, own).is_none() {
        let json = serde_json::to_vec(&marker.report).expect("numbers are JSON");
        set(api, format!("adoption/{}", own.0), json).await?;
        return Err(Obstacle::Waiting("this member has just reported"));
    }
    let oldest_revision = check_turn(api, &settings, marker.report)?;

    let data_dir = dir.join("..");
    let read = spawn_blocking(move || files::read_directory(&data_dir, marker.wal_dir.as_deref()));
    let directory = read.await.map_err(failed)?.map_err(failed)?;
    if Report::of(&directory) != marker.report {
        return Err(failed("etcd's files have changed since this member's first start"));
    }
    let listing = Listing::of(&directory.contents.store).map_err(failed)?;
    let files::Contents { users, store, .. } = directory.contents;
    drop(store);
    load_users(api, users).await?;
    load_keys(api, listing, oldest_revision).await?;
    set(api, DONE.into(), Vec::new()).await?;
    Err(Obstacle::Waiting("the data has just been loaded"))
}

fn report_of(settings: &Settings, node: NodeId) -> Option<Report> {
    serde_json::from_slice(settings.metadata.get(&format!("adoption/{}", node.0))?).ok()
}

async fn set(api: &Api, name: String, value: Vec<u8>) -> Result<(), Obstacle> {
    api.store.write(&Write::Configure(Configure::Metadata(name, Some(value.into())))).await?;
    Ok(())
}

/// Checks that this member is the one to load its files. Returns the lowest reported revision.
fn check_turn(api: &Api, settings: &Settings, own: Report) -> Result<u64, Obstacle> {
    let status = api.store.status();
    let voters = status.log.members.quorum();
    let reported = |node| report_of(settings, node);
    let is_covered = |node| reported(node).is_some_and(|other| other.position <= own.position);
    if !voters.is_quorum(is_covered) {
        return Err(Obstacle::Waiting("another member may have later writes of etcd"));
    }

    // Two imports would discard each other, so a member yields to a better one that is alive.
    let is_better = |node| {
        reported(node).is_some_and(|other| (other.position, node) > (own.position, status.log.node))
    };
    if status.peers.iter().any(|peer| peer.version.is_some() && is_better(peer.node)) {
        return Err(Obstacle::Waiting("another member is loading it"));
    }
    Ok(voters
        .iter()
        .filter_map(reported)
        .map(|report| report.revision)
        .fold(own.revision, u64::min))
}

async fn load_users(api: &Api, changes: Vec<Change>) -> Result<(), Obstacle> {
    // Every batch raises the revision, so at most one that names revision 0 is applied.
    let accounts = auth::accounts(api).map_err(failed)?;
    let outcome = accounts.change(&Batch { revision: 0, changes }).await;
    let rights = auth::manage::confirmed_rights(api).await;
    match (rights.is_ok_and(|rights| rights.revision() > 0), outcome) {
        (true, _) => Ok(()),
        (false, Outcome::Done(Err(why))) => Err(failed(why)),
        (false, Outcome::Refused(refusal @ Refusal::TooLarge { .. })) => {
            Err(failed(format!("its users do not fit into one command: {refusal}")))
        }
        (false, _) => Err(Obstacle::Waiting("the users have no leader")),
    }
}

async fn load_keys(api: &Api, listing: Listing, oldest_revision: u64) -> Result<(), Obstacle> {
    // An earlier attempt may have finished its import and no more. A lease may have expired since.
    let done = api.store.read(Read::Stats, Consistency::Linearizable).await?;
    let Output::Stats(stats) = done.output else { unreachable!("each read names its output") };
    let is_used = done.revision > 1 || stats.leases > 0;
    if is_used && stats.compact_revision.is_some() && done.revision >= oldest_revision {
        return Ok(());
    }

    let revision = listing.revision;
    tracing::info!(revision, keys = listing.keys.len(), "loading etcd's data from this member");
    let begun = api.store.write(&Write::Import(Import::Begin { revision })).await?;
    let Output::Importing { import } = begun.output else {
        unreachable!("each write names its output");
    };
    for step in listing.into_steps(import) {
        api.store.write(&Write::Import(step)).await?;
    }
    Ok(())
}
