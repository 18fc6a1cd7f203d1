//! Starts a guest again from a stored log, after all its processes have stopped.
//!
//! The host of the first relay has the machine's settings. It opens a relay with the same ticket,
//! asks the replicas that join for their hosts' logs, and appoints the one with the best log. That
//! replica replays the log and claims a new epoch, so no survivor of the old run can go live.

mod choice;
mod election;

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::Path;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;
use synod_io::file::sync_dir;
use synod_vm_core::Ending;

use crate::error::cannot;
use crate::log::Reader;
use crate::relay::{Relay, Settings};
use crate::wire::{Decoder, Welcome, put};
use crate::{Error, Home, Result, control, folders};
use choice::Evidence;
pub(crate) use choice::Summary;
pub(crate) use election::Election;

/// The file in the home with the machine's [`Welcome`].
const MACHINE: &str = "machine";
/// The winner of the epochs that a restart claims. Replica ids are reused after a restart, so
/// one of them could match an old log.
const RESTARTED: NodeId = NodeId(u64::MAX);

/// The options of a restart.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// Whether to start from the best log even if it is stale.
    pub is_forced: bool,
    /// See [`Plan::is_detached`](crate::relay::Plan::is_detached).
    pub is_detached: bool,
    /// A new size limit for the logs of a guest without snapshots.
    pub log_limit_bytes: Option<u64>,
    /// The command that starts a replica, for a machine on one host.
    pub replica: Vec<OsString>,
}

/// The part of a restart that all members know.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Restart {
    /// The last epoch that the arbiter has.
    claimed_epoch: u64,
    /// The epoch of the new first primary. Engines count from 0, and the arbiter and the logs from here.
    first_epoch: u64,
    pub(crate) is_forced: bool,
}

impl Welcome {
    /// Converts an engine's epoch to that of the arbiter and the logs.
    pub(crate) fn stored_epoch(&self, epoch: u64) -> u64 {
        epoch + self.restart.map_or(0, |restart| restart.first_epoch)
    }

    /// Stores the settings for a restart. A machine on one host has its image in the home's logs.
    pub(crate) fn store(&mut self, home: &Home, is_local: bool) -> Result<()> {
        let (image, mut bytes) = (is_local.then(|| std::mem::take(&mut self.image)), Vec::new());
        put(self, &mut bytes);
        if let Some(image) = image {
            self.image = image;
        }
        home.write(MACHINE, &bytes)?;
        // The home itself may be new.
        home.dir.parent().map_or(Ok(()), sync_dir).map_err(cannot("sync", &home.dir))
    }

    fn load(home: &Home) -> Option<Self> {
        let bytes = fs::read(home.dir.join(MACHINE)).ok()?;
        Decoder::default().take(&mut bytes[..].into(), bytes.len()).ok()?
    }

    /// Claims the epoch of the new first primary, whose log must be durable.
    pub(crate) async fn claim_restart(&self, restart: Restart) -> Result<()> {
        for epoch in restart.claimed_epoch + 1..=restart.first_epoch {
            let winner = self.arbiter.claim(self.machine, epoch, RESTARTED).await;
            if winner.map_err(no_arbiter)? != RESTARTED {
                return Err(Error::Halted("the guest still runs on another machine".into()));
            }
        }
        Ok(())
    }
}

fn no_arbiter(why: impl std::fmt::Display) -> Error {
    Error::Unreachable(format!("the arbiter does not answer ({why}); nothing was started"))
}

/// The sentence that refuses stale state.
fn stale(name: &str, objection: &str) -> String {
    format!(
        "the stored state of {name} may lack what clients have seen: {objection}. \
         `synod vm restart {name} --force` starts from the best log anyway"
    )
}

/// Reads the logs of the machine with this key and id on this host, including one at the path `own`.
/// An unreadable log counts as missing.
pub(crate) fn survey(home: &Home, key: u128, own: &Path, machine: u64) -> Vec<Summary> {
    let mut paths = [home.replica_logs(), home.joined_logs(key)].concat();
    if own.is_file() && !paths.iter().any(|path| path == own) {
        paths.push(own.to_owned());
    }
    paths.iter().filter_map(|path| Summary::read(path, machine).ok()?).collect()
}

/// Opens the first relay of a restarted machine. Also returns the lock of its home, which the
/// caller keeps until the end.
pub async fn open(home: Home, options: Options) -> Result<(Relay, File)> {
    let name = home.name.clone();
    let refuse = |why: &str| Error::Refused(format!("{name} {why}; nothing was changed"));
    let lock = home.lock()?.filter(|_| !home.has_replicas());
    let lock = lock.ok_or_else(|| refuse("is still running"))?;
    if let Some(members) = home.members()
        && let Ok(found) = control::find(&members).await
    {
        return Err(refuse(&format!("is still running at {}", found.address)));
    }
    let (Some(mut welcome), Some(mut settings)) = (Welcome::load(&home), Settings::read(&home))
    else {
        return Err(refuse("was not started on this host, or by another version of synod"));
    };
    match home.outcome().map(|outcome| outcome.ending) {
        None => {}
        Some(Ending::Stopped) if settings.is_local() => {}
        Some(Ending::Stopped) => {
            return Err(refuse("was stopped, and its machines have removed their logs"));
        }
        Some(ending) => return Err(refuse(&format!("has ended: it {ending}"))),
    }
    let (epoch, winner) = welcome.arbiter.last_claim(welcome.machine).await.map_err(no_arbiter)?;
    let evidence = Evidence { epoch, winner, written_entries: folders::written_entries(&home) };
    let mut last_epoch = epoch;
    if settings.is_local() {
        let best = choose_locally(&home, welcome.machine, &evidence, options.is_forced)?;
        welcome.image = Reader::open(&best.path)?.1.image;
        // The arbiter has forgotten a machine that was stopped.
        last_epoch = last_epoch.max(best.epoch().unwrap_or(0));
    }
    if let Some(limit_bytes) = options.log_limit_bytes {
        if welcome.image.takes_snapshots {
            return Err(Error::Usage(format!("{name} takes snapshots, so its log has no limit")));
        }
        welcome.image.limit_log(limit_bytes);
    }
    let is_forced = options.is_forced;
    welcome.restart =
        Some(Restart { claimed_epoch: epoch, first_epoch: last_epoch + 1, is_forced });
    (settings.is_detached, settings.owns_guest) = (options.is_detached, !options.is_detached);
    let election = Election::new(name, evidence, is_forced, settings.is_local());
    Ok((Relay::reopen(home, settings, welcome, election, &options.replica).await?, lock))
}

/// Checks the logs of a machine on one host, and returns the best.
fn choose_locally(
    home: &Home,
    machine: u64,
    evidence: &Evidence,
    is_forced: bool,
) -> Result<Summary> {
    let (mut logs, mut unreadable) = (Vec::new(), String::new());
    for path in home.replica_logs() {
        match Summary::read(&path, machine) {
            Ok(summary) => logs.extend(summary),
            Err(error) => unreadable = format!(" ({error})"),
        }
    }
    let Some(best) = logs.iter().max_by_key(|log| log.rank()) else {
        return Err(Error::File(format!("{} has no stored log{unreadable}", home.name)));
    };
    match evidence.objection(&logs.iter().collect::<Vec<_>>()).filter(|_| !is_forced) {
        Some(objection) => Err(Error::File(stale(&home.name, &(objection + &unreadable)))),
        None => Ok(best.clone()),
    }
}
