//! `--follow` and `--switch-over`: moving in while etcd serves.
//!
//! The store keeps the progress, so either command can be stopped and repeated, and both may run at
//! once.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::moving::Progress;
use synod_cli::output::print_json;
use synod_cli::target::ClusterArgs;
use synod_cli::{note, outln};
use synod_client::mvcc::{Checksum, Error, Following, Import, Output, Read, Write};
use synod_client::{KvClient, RequestError};
use synod_kv_etcd::messages::{AuthUserListRequest, Event, EventType};
use synod_kv_etcd::{Code, Status};
use tokio::time::sleep;

use super::feed::{Break, Feed, Previous};
use super::source::Source;
use super::users::Users;
use super::{Loader, close_keys, record, step};

/// Interval at which an idle follower checks both clusters, and a failed one connects again.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which etcd must get no put before the switch.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// Time for which etcd's watch may be silent although it has further revisions.
const EVENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of attempts at a step that another command may get ahead of.
const MAX_ATTEMPTS: u32 = 10;

pub(super) async fn run(
    source: &mut Source<'_>,
    kv: &KvClient,
    cluster: &ClusterArgs,
) -> Result<Exit> {
    let mut is_copy_usable = true;
    let mut following = None;
    loop {
        if following.is_none() {
            following = Some(attach(source, kv, is_copy_usable).await?);
        }
        let import = following.expect("it was just set");
        match follow(source, kv, import, cluster).await {
            ended if ended.is_end() => return report_end(kv, cluster).await,
            Break::Compacted => {
                note!("etcd has compacted changes that the store lacks; copying all keys again");
                (following, is_copy_usable) = (None, false);
            }
            // An outage is awaited until the switch-over. No new connection restores a lost right.
            Break::Source(status) if status.code != Code::PermissionDenied => {
                note!("etcd at {}: {}; trying again", source.args.etcd, status.message);
                sleep(CHECK_INTERVAL).await;
                // A new connection also replaces an expired token. The next round reports a failure.
                if let Ok(reopened) = Source::open(source.args).await {
                    source.client = reopened.client;
                }
            }
            other => return Err(other.into_failure(source)),
        }
    }
}

/// Continues the store's import, or starts one. Returns its id.
async fn attach(source: &Source<'_>, kv: &KvClient, is_copy_usable: bool) -> Result<u64> {
    let header = source.header().await.map_err(|status| source.failed(status.message))?;
    let revision = header.revision as u64;
    if let Some(following) = progress(kv).await?
        && following.revision > 0
    {
        // That copy may be the last one of its etcd, so a mistyped URL must not replace it.
        check_source(source, following, (header.cluster_id, revision))?;
        if is_copy_usable {
            return Ok(following.import);
        }
    }

    let mut loader = Loader::begin(source, kv, revision).await?;
    let import = loader.import;
    kv.execute(Write::Import(Import::Follow { import, source: header.cluster_id })).await?;
    source.record_effect("synod has a copy, or a part of it, and serves no keys");
    loader.load_keys(revision).await?;
    let (leases, changes) = (Vec::new(), Vec::new());
    step(kv, Import::Advance { import, after: 0, through: revision, leases, changes }).await?;
    Ok(import)
}

fn check_source(
    source: &Source<'_>,
    following: Following,
    (id, revision): (u64, u64),
) -> Result<()> {
    match following.source == id && following.revision <= revision {
        true => Ok(()),
        false => Err(source.failed(
            "the store follows another cluster, or an earlier one with that id; start with an empty store",
        )),
    }
}

/// Whether the store has a complete copy that follows an etcd.
pub(super) async fn has_copy(kv: &KvClient) -> Result<bool> {
    Ok(progress(kv).await?.is_some_and(|following| following.revision > 0))
}

/// The import that the store follows now.
async fn progress(kv: &KvClient) -> std::result::Result<Option<Following>, RequestError> {
    let Output::Settings(settings) = kv.evaluate(Read::Settings).await?.output else {
        return Ok(None);
    };
    // The settings outlast an import that was discarded. Only a live one makes the store refuse reads.
    let Some(following) = settings.following() else { return Ok(None) };
    match kv.evaluate(Read::Lease { lease: 0, keys: false }).await {
        Err(RequestError::Store(Error::Following)) => Ok(Some(following)),
        Ok(_) | Err(RequestError::Store(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Passes on etcd's changes until something fails.
async fn follow(source: &Source<'_>, kv: &KvClient, import: u64, cluster: &ClusterArgs) -> Break {
    let current = async || match progress(kv).await {
        Ok(Some(following)) if following.import == import => Ok(following),
        Ok(_) => Err(Break::Store(RequestError::Store(Error::NoImport))),
        Err(error) => Err(Break::Store(error)),
    };
    let passing = async {
        let following = current().await?;
        let header = source.header().await?;
        let state = (header.cluster_id, header.revision as u64);
        check_source(source, following, state).map_err(Break::Final)?;
        let mut feed =
            Feed::open((source, kv), import, following.revision, Previous::Omitted).await?;
        let mut reported: Option<(Instant, u64)> = None;
        loop {
            let is_due =
                |(at, old): (Instant, u64)| at.elapsed() >= REPORT_INTERVAL && old != feed.revision;
            if reported.is_none_or(is_due) {
                let (revision, latest) = (feed.revision, source.header().await?.revision);
                match cluster.json {
                    true => print_json(&json!({ "revision": revision, "etcd_revision": latest })),
                    false => outln!("following at revision {revision}; etcd is at {latest}"),
                }
                reported = Some((Instant::now(), revision));
            }
            // A watch on a dead connection is as silent as one on an idle cluster.
            if feed.advance(CHECK_INTERVAL).await?.is_empty() {
                current().await?;
                source.header().await?;
            }
        }
    };
    let ended: std::result::Result<std::convert::Infallible, Break> = passing.await;
    let Err(ended) = ended;
    ended
}

async fn report_end(kv: &KvClient, cluster: &ClusterArgs) -> Result<Exit> {
    // Only a switch removes the progress from the settings.
    if let Ok(Output::Settings(settings)) =
        kv.evaluate(Read::Settings).await.map(|done| done.output)
        && settings.following().is_some()
    {
        return Err(RequestError::Store(Error::NoImport).into());
    }
    if !cluster.json {
        outln!("the store no longer follows etcd");
    }
    Ok(Exit::Done)
}

/// The import to switch to.
async fn copied(kv: &KvClient) -> Result<Following> {
    let following = progress(kv).await?.filter(|following| following.revision > 0);
    following.ok_or_else(|| {
        not_done("the store has no complete copy that follows etcd; run --follow first")
    })
}

fn not_done(why: &str) -> Failure {
    Failure::new(Exit::NotDone, format!("{why}; nothing was changed"))
}

pub(super) async fn switch_over(
    source: &Source<'_>,
    kv: &KvClient,
    cluster: &ClusterArgs,
) -> Result<Exit> {
    let following = copied(kv).await?;
    let import = following.import;
    let header = source.header().await.map_err(|status| source.failed(status.message))?;
    let started = Instant::now();
    check_source(source, following, (header.cluster_id, header.revision as u64))?;
    if source.args.users_to.is_none()
        && !source.args.without_users
        && !source.call(&AuthUserListRequest {}).await?.users.is_empty()
    {
        return Err(
            source.failed("it has users; copy them with --users-to, or add --without-users")
        );
    }

    let mut users = Users::open(source, kv).await?;

    // The checksum comes from a new read of etcd, so it shows any event that the import has missed.
    let mut proof = Proof { scanned: header.revision as u64, checksum: Checksum::default() };
    let mut pages = source.pages(proof.scanned);
    let mut scanned = Progress::new("compare", "keys");
    while let Some(page) = pages.next().await? {
        scanned.advance(page.len());
        page.iter().for_each(|key| proof.checksum.add(key));
    }
    if let Some(users) = &mut users {
        users.copy().await?;
        users.verify().await?;
    }
    close_keys(kv, users.as_ref().is_some_and(|users| users.are_required)).await?;
    let feed = Feed::open((source, kv), import, following.revision, Previous::Included).await;
    let mut feed = feed.map_err(|status| source.failed(status.message))?;
    proof.catch_up(source, &mut feed).await?;
    // The import drops a lease with its last key, so the leases come after the events.
    Loader { source, kv, import, leases: BTreeSet::new() }.load_leases().await?;
    sleep(QUIET_TIME.saturating_sub(started.elapsed())).await;

    let revision = proof.switch(source, kv, import, &mut feed).await?;
    source.record_effect("synod serves the copy");
    record::set_copied_revision(kv, feed.revision).await;
    let (keys, etcd_revision) = (proof.checksum.keys(), feed.revision);
    match cluster.json {
        true => print_json(
            &json!({ "keys": keys, "revision": revision, "etcd_revision": etcd_revision }),
        ),
        false => {
            outln!("both hold the same {keys} keys at revision {etcd_revision}");
            outln!("synod serves them now, from revision {revision} on");
        }
    }
    if source.header().await.is_ok_and(|header| header.revision as u64 > etcd_revision) {
        note!(
            "etcd has changed since, as it does when leases expire; those changes were NOT copied"
        );
    }
    if let Some(users) = users {
        users.enable().await?;
    }
    Ok(Exit::Done)
}

/// The checksum of etcd's keys.
struct Proof {
    /// The revision at which all keys were read.
    scanned: u64,
    checksum: Checksum,
}

impl Proof {
    /// Passes on the last changes, and switches if the store then has the checksum. Returns the
    /// store's new revision.
    async fn switch(
        &mut self,
        source: &Source<'_>,
        kv: &KvClient,
        import: u64,
        feed: &mut Feed<'_>,
    ) -> Result<u64> {
        for _ in 0..MAX_ATTEMPTS {
            self.catch_up(source, feed).await?;
            let step =
                Import::Switch { import, revision: feed.revision, expected: Some(self.checksum) };
            match kv.execute(Write::Import(step)).await {
                // The command that follows has passed on a later revision.
                Err(RequestError::Store(Error::FutureRevision)) => {}
                Err(RequestError::Store(Error::BadImport)) => {
                    return Err(
                        source.failed("its keys DIFFER from the copy; start with an empty store")
                    );
                }
                outcome => return Ok(outcome?.revision),
            }
        }
        Err(source.failed("it is still changing; stop its clients, and try again"))
    }

    async fn catch_up(&mut self, source: &Source<'_>, feed: &mut Feed<'_>) -> Result<()> {
        let failed = |ended: Break| ended.into_failure(source);
        let latest = source.header().await.map_err(|status| failed(status.into()))?.revision;
        while feed.revision < latest as u64 {
            let events = feed.advance(EVENT_TIMEOUT).await.map_err(failed)?;
            if events.is_empty() {
                return Err(failed(Status::TIMEOUT.into()));
            }
            events.into_iter().try_for_each(|event| self.take(source, event))?;
        }
        Ok(())
    }

    /// Accounts for an event. Leases expire while their holders are stopped, so deletions may go on.
    fn take(&mut self, source: &Source<'_>, event: Event) -> Result<()> {
        let key = event.kv.unwrap_or_default();
        if key.mod_revision as u64 <= self.scanned {
            return Ok(());
        }
        if event.kind != EventType::Delete as i32 {
            let why = format!("a client still writes {:?}; stop it, and try again", key.key);
            return Err(source.failed(why));
        }
        let previous =
            event.prev_kv.ok_or_else(|| source.failed("it has just compacted; try again"))?;
        self.checksum.remove(&previous.into());
        Ok(())
    }
}

/// Switches without asking etcd.
pub(super) async fn force(kv: &KvClient, cluster: &ClusterArgs) -> Result<Exit> {
    let Following { import, revision: etcd_revision, .. } = copied(kv).await?;
    let switch = Import::Switch { import, revision: etcd_revision, expected: None };
    let revision = kv.execute(Write::Import(switch)).await?.revision;
    record::set_copied_revision(kv, etcd_revision).await;
    match cluster.json {
        true => print_json(&json!({ "revision": revision, "etcd_revision": etcd_revision })),
        false => {
            outln!(
                "synod serves the copy of revision {etcd_revision}, from revision {revision} on"
            );
        }
    }
    note!(
        "the copy was NOT checked, and lacks etcd's later changes, its users, and leases without keys"
    );
    Ok(Exit::Done)
}
