//! Starts a guest again from a stored log, after all its processes have stopped.
//!
//! Every member has the machine's settings. One of them opens a relay with the same key,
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
use synod_vm_core::{ArbiterFault, Ending, Vm};

use crate::arbiter::{Claims, Fault};
use crate::error::cannot;
use crate::log::Reader;
use crate::relay::{Relay, Settings};
use crate::rewind::{self, Finding};
use crate::wire::{Decoder, Welcome, put};
use crate::{Arbiter, Error, Home, Result, Ticket, control, folders};
use choice::Evidence;
pub(crate) use choice::Summary;
pub(crate) use election::Election;

/// The file in the home with the machine's [`Welcome`].
pub(crate) const MACHINE: &str = "machine";
/// The winner of the epochs that the restarts of earlier releases have claimed, and of those that
/// refill an emptied arbiter.
const ANY_RESTART: NodeId = NodeId(u64::MAX);
/// Epochs that are skipped after an arbiter was emptied. Other hosts may have logs of later epochs
/// than this one, and the new log must outrank them.
const EPOCH_MARGIN: u64 = 100;

#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// Whether to start from the best log even if it is stale.
    pub is_forced: bool,
    /// Whether a guest that has failed continues from before its last input.
    pub is_before_failure: bool,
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
        let image = is_local.then(|| std::mem::take(&mut self.image));
        let stored = self.store_whole(home);
        if let Some(image) = image {
            self.image = image;
        }
        stored
    }

    /// Stores the settings together with the image.
    pub(crate) fn store_whole(&self, home: &Home) -> Result<()> {
        let mut bytes = Vec::new();
        put(self, &mut bytes);
        home.write(MACHINE, &bytes)?;
        // The home itself may be new.
        home.dir.parent().map_or(Ok(()), sync_dir).map_err(cannot("sync", &home.dir))
    }

    pub(crate) fn load(home: &Home) -> Option<Self> {
        let bytes = fs::read(home.dir.join(MACHINE)).ok()?;
        Decoder::default().take(&mut bytes[..].into(), bytes.len()).ok()?
    }
}

impl Restart {
    /// Fails if another run has gone live since this restart began. The new log may replace the old
    /// one, which could then be that run's only log.
    pub(crate) async fn check_unclaimed(self, claims: &Claims) -> Result<()> {
        claims.verify().await.map_err(no_arbiter)?;
        if claims.winners().await.map_err(no_arbiter)?.len() as u64 > self.claimed_epoch {
            return Err(Error::Halted("the guest has run on another machine meanwhile".into()));
        }
        Ok(())
    }

    /// Claims the epoch of the new first primary, whose log must be durable.
    pub(crate) async fn claim(self, claims: &Claims, claimant: NodeId) -> Result<()> {
        for epoch in self.claimed_epoch + 1..=self.first_epoch {
            if claims.claim(epoch, claimant).await.map_err(no_arbiter)? != claimant {
                return Err(Error::Halted("the guest still runs on another machine".into()));
            }
        }
        Ok(())
    }
}

pub(crate) fn no_arbiter(fault: Fault) -> Error {
    let Fault { kind, why } = fault;
    let what = match kind {
        ArbiterFault::Unreachable => "does not answer",
        ArbiterFault::Refused => "refuses this machine",
        _ => "needs `synod vm restart --force`",
    };
    Error::Unreachable(format!("the arbiter {what} ({why}); nothing was started"))
}

/// Fails unless the guest has failed, and can continue from before its last input. Returns the
/// number of calls that it keeps, if a log on this host shows that. Reports each slow step to `busy`.
pub fn check_before_failure(home: &Home, busy: &dyn Fn(&str)) -> Result<Option<u64>> {
    if home.failure().is_none() {
        return Err(refuse(home, "has not failed, as far as this machine knows"));
    }
    match home.best_log().map(|log| rewind::find(&log, busy)).transpose()? {
        Some(Finding::Possible(cut)) => Ok(Some(cut.rewind.calls)),
        Some(Finding::Impossible(why)) => {
            Err(refuse(home, &format!("cannot continue from before its failure: {why}")))
        }
        Some(Finding::NoFailure) | None => Ok(None),
    }
}

/// The arbiter with which the guest in this home was created, and the guest's ticket.
pub fn arbiter_of(home: &Home) -> Option<(Arbiter, Ticket)> {
    Some((Welcome::load(home)?.arbiter, home.ticket()?))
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
    let lock = lock(&home)?;
    if let Some(members) = home.members()
        && let Ok(found) = control::find(&members).await
    {
        return Err(refuse(&home, &format!("is still running at {}", found.address)));
    }
    let settings = Settings::for_restart(&home);
    Ok((open_locked(home, settings, options).await?, lock))
}

fn refuse(home: &Home, why: &str) -> Error {
    Error::Refused(format!("{} {why}; nothing was changed", home.name))
}

/// Locks a home in which no member runs.
pub(crate) fn lock(home: &Home) -> Result<File> {
    home.lock()?.filter(|_| !home.has_replicas()).ok_or_else(|| refuse(home, "is still running"))
}

/// Like [`open`], for a caller that has locked the home and searched for running members.
pub(crate) async fn open_locked(
    home: Home,
    settings: Option<Settings>,
    options: Options,
) -> Result<Relay> {
    let stored = (Welcome::load(&home), settings, home.ticket());
    let (Some(mut welcome), Some(mut settings), Some(ticket)) = stored else {
        return Err(refuse(&home, "has not run on this host, or with another version of synod"));
    };
    let (is_local, is_forced) = (settings.is_local(), options.is_forced);
    match home.outcome().map(|outcome| outcome.ending) {
        None => {}
        Some(Ending::Stopped) if is_local || home.is_stopped() => {}
        Some(Ending::Stopped) => {
            return Err(refuse(&home, "was killed, and its machines have removed their logs"));
        }
        Some(ending) if ending.is_failure() && options.is_before_failure => {}
        Some(ending) if ending.is_failure() => {
            let advice = "--before-failure continues it from before its last input";
            return Err(refuse(&home, &format!("has ended: it {ending}. {advice}")));
        }
        Some(ending) => return Err(refuse(&home, &format!("has ended: it {ending}"))),
    }

    // The default arbiter is the home, which may have been moved since the path was stored.
    if let Arbiter::Directory(dir) = &mut welcome.arbiter
        && is_local
        && dir.parent().is_some_and(|base| base.ends_with("synod/vm"))
    {
        dir.clone_from(&home.dir);
    }
    let claims = Claims::new(&welcome, ticket.key)?.with_witnesses_of(&home);
    if !is_local {
        welcome.run.generation = Some(require_marker(&home, &welcome, &claims, is_forced).await?);
    }
    let winners = claims.winners().await.map_err(no_arbiter)?;
    let evidence = Evidence { winners, written_entries: folders::written_entries(&home) };
    let claimed_epoch = evidence.epoch();
    let mut last_epoch = claimed_epoch;
    if is_local {
        let best = choose_locally(&home, welcome.machine, &evidence, is_forced)?;
        welcome.image = Reader::open(&best.path)?.1.image;
        // The arbiter has forgotten a machine that was stopped. All replicas and logs are on this
        // host, so a new marker is safe.
        last_epoch = last_epoch.max(best.epoch().unwrap_or(0));
        welcome.run.generation = Some(claims.mark(0, ANY_RESTART).await.map_err(no_arbiter)?);
    }

    if let Some(limit_bytes) = options.log_limit_bytes {
        if welcome.image.takes_snapshots {
            return Err(Error::Usage(format!(
                "{} takes snapshots, so its log has no limit",
                home.name
            )));
        }
        welcome.image.limit_log(limit_bytes);
    }
    // A replica has stored the settings under its own id.
    welcome.id = Vm::RELAY;
    welcome.restart = Some(Restart { claimed_epoch, first_epoch: last_epoch + 1, is_forced });
    (settings.is_detached, settings.owns_guest) = (options.is_detached, !options.is_detached);
    let election = Election::new(home.name.clone(), evidence, &options, is_local);
    Relay::reopen(home, settings, welcome, election, &options.replica).await
}

/// Refuses an arbiter that was emptied or restored, because it cannot show which log is the newest.
/// A forced restart marks it again. Returns the generation of the marker.
async fn require_marker(
    home: &Home,
    welcome: &Welcome,
    claims: &Claims,
    is_forced: bool,
) -> Result<u64> {
    let (name, location) = (&home.name, welcome.arbiter.location());
    let advice =
        format!("`synod vm restart {name} --force` marks it again and starts from the best log");
    let is_whole = match claims.verify_and_bind().await {
        Ok(generation) if !is_forced => return Ok(generation),
        Ok(_) => true,
        Err(fault) if !fault.needs_new_marker() => return Err(no_arbiter(fault)),
        Err(_) if is_forced => false,
        Err(fault) if fault.kind == ArbiterFault::Unmarked => {
            return Err(Error::File(format!(
                "the arbiter {location} lacks the marker of {name}; is its file system mounted? If it was emptied, {advice}"
            )));
        }
        Err(fault) => {
            return Err(Error::File(format!(
                "the arbiter {location} may have forgotten a takeover of {name}: {fault}. Once the guest runs nowhere, {advice}"
            )));
        }
    };

    let paths = home.ticket().map_or_else(Vec::new, |ticket| home.joined_logs(ticket.key));
    let epochs =
        paths.iter().filter_map(|path| Summary::read(path, welcome.machine).ok()??.epoch());
    let own_epoch = epochs.max().unwrap_or(0);
    let claimed_epoch = claims.winners().await.map_err(no_arbiter)?.len() as u64;
    // Only another host may see that the arbiter is old, so every forced restart writes a new marker.
    // A restart stores its epoch before it claims it, so a log may be ahead by one.
    let is_whole = is_whole && own_epoch <= claimed_epoch + 1;
    let last_epoch = if is_whole { 0 } else { own_epoch.max(claimed_epoch) + EPOCH_MARGIN };
    claims.mark(last_epoch, ANY_RESTART).await.map_err(no_arbiter)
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
            Ok(summary) => logs.extend(summary.filter(|log| !evidence.is_void(log))),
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
