//! Turns a stopped survivor of a lost majority into a cluster of its own.
//!
//! The caller supplies the engine's action. This module makes it durable and fences off the old
//! members. The directory gets a new cluster id *first*, so that no node of the old cluster can
//! talk to this one, even after a crash.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use synod_engine::{ClusterId, Context, Effect, GroupId, Instant, Random, Record as _, SmallMap};
use synod_wal::{Kind, Log, OpenError};

use crate::api::bounds::HostedLog;
use crate::api::groups::Groups;
use crate::core::log::{Replay, Replaying};
use crate::startup::recovery::Recovery;
use crate::storage::group_kinds::Kinds;
use crate::{FaultKind, Identity, IdentityError, Lock, NodeConfig};

#[derive(Debug, thiserror::Error)]
pub enum ForceError {
    /// The directory's identity is unreadable, or another process uses it. Nothing was changed.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The log cannot be read. Nothing was changed.
    #[error(transparent)]
    Log(#[from] OpenError),
    /// The engine sees nothing to do. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Refused(String),
    /// The records cannot be replayed or written. The cluster id may be new already; try again.
    #[error("{0}; try again, or repair the node")]
    Records(String),
    /// Something else failed. The cluster id may be new already; try again.
    #[error("{path}: {error}; try again")]
    Io { path: PathBuf, error: io::Error },
}

impl ForceError {
    /// Classifies the failure. `None` if it is not one of reading or writing a file.
    pub fn kind(&self) -> Option<FaultKind> {
        match self {
            Self::Identity(error) => error.kind(),
            Self::Log(error) => error.kind(),
            Self::Io { error, .. } => Some(FaultKind::of(error)),
            Self::Refused(_) | Self::Records(_) => None,
        }
    }
}

/// Runs `act` on every group's engine, makes the resulting records durable, and gives the directory
/// a new cluster id. Returns the new identity.
pub fn force<L, W>(
    lock: &Lock,
    engine: impl Fn(&Identity, GroupId) -> L::Config,
    act: impl Fn(&mut L, &mut Context<'_, L>) -> Result<(), W>,
) -> Result<Identity, ForceError>
where
    L: HostedLog,
    W: Display,
{
    let dir = lock.dir();
    let identity = lock.read()?.ok_or_else(|| IdentityError::missing(dir))?;

    // No configuration is at hand, so the groups are taken from the records.
    let entries = Log::examine(&dir.join("log"))?.map(|recovered| recovered.entries);
    let mut kinds = Kinds::read(dir)?;
    let groups = entries.unwrap_or_default().into_iter().map(|entry| entry.group);
    let groups: BTreeSet<_> = groups.filter(|group| kinds.is_log(*group)).collect();
    let nothing = || ForceError::Refused("its log is empty: there is nothing to recover".into());
    let groups = Groups::new(groups.into_iter().collect()).ok_or_else(nothing)?;

    let mut engines: Vec<_> =
        groups.iter().map(|group| Replaying(L::new(engine(&identity, group)))).collect();
    let mut logs: Vec<_> = engines.iter_mut().map(|engine| engine as &mut dyn Replay).collect();
    let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let node = identity.node;
    let cluster = identity.cluster;
    let config = NodeConfig::new(node, cluster, dir, nowhere, SmallMap::new());
    let mut recovery = Recovery::of(&config, &groups, &mut logs, identity.incarnation, &mut kinds)
        .map_err(|error| ForceError::Records(error.to_string()))?;

    // The records of all groups are gathered first, so that one refusal leaves all unchanged.
    let mut batch = recovery.log.batch();
    for (group, Replaying(engine)) in groups.iter().zip(&mut engines) {
        let mut random = Random::new(0);
        let mut effects = Vec::new();
        let mut context = Context::new(Instant::START, &mut random, &mut effects);
        act(engine, &mut context).map_err(|why| ForceError::Refused(why.to_string()))?;
        for effect in effects {
            // The node is not running, so messages and timers have no use.
            let Effect::Persist(record) = effect else { continue };
            let kind = record.checkpoint().map_or(Kind::Fact, |keeps| Kind::Checkpoint { keeps });
            batch
                .append_with(group, kind, |out| synod_codec::encode(&record, out))
                .map_err(|error| ForceError::Records(error.to_string()))?;
        }
    }

    // The new id is durable before the records. Otherwise a crash could leave a node that commits
    // alone and is still accepted by the old cluster.
    let cluster = synod_io::random::u64();
    let identity = identity.refounded(ClusterId(cluster));
    identity.write(dir).map_err(failed(&dir.join("identity.toml")))?;
    let synced = recovery.log.sync(&mut batch);
    synced.map_err(|error| ForceError::Records(error.to_string()))?;
    Ok(identity)
}

pub(crate) fn failed(path: &Path) -> impl FnOnce(io::Error) -> ForceError {
    let path = path.to_owned();
    move |error| ForceError::Io { path, error }
}
