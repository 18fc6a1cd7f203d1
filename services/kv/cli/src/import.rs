//! `synod kv import`: copies the keys and leases of an etcd, at one revision, into an empty store.
//!
//! The store shows nothing before the last step, so a failed import can simply be repeated.
//! `source` reads etcd, `check` names the gaps, `once` copies, and `compare` reads both sides again.
//! `follow` and `feed` keep the copy up to date until the operator switches over.
//! `users` moves the `rights`, and `record` remembers what came from etcd.

use std::collections::BTreeSet;
use std::path::PathBuf;

use bytes::Bytes;
use clap::{ArgGroup, Args};
use futures_util::future::join_all;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::moving::{MoveArgs, Progress};
use synod_cli::target::ClusterArgs;
use synod_client::mvcc::{
    Configure, Delete, Error, Import, KeyValue, LeaseId, NO_LEASE, Output, Range, Read, Write,
};
use synod_client::{KvClient, RequestError, Span};
use synod_kv_etcd::AWAITS_AUTHENTICATION;
use synod_tls::Connector;

use compare::Scan;
use source::Source;
use users::Users;

mod check;
mod compare;
mod feed;
mod follow;
mod once;
mod record;
mod rights;
mod source;
mod users;

/// Maximum size of the keys in one command, unless it has only one.
const STEP_BYTES: usize = 512 << 10;
const STEP_LEASES: usize = 4_096;
/// Number of revocations that are sent together, and so share their syncs.
const BATCH_REVOCATIONS: usize = 1_000;
const CLEARED: &str = "synod's earlier keys and leases are deleted, or some of them";

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("users").conflicts_with("follow")))]
pub(crate) struct ImportArgs {
    /// A client URL of the etcd to copy
    #[arg(long, value_name = "ENDPOINT")]
    etcd: String,
    /// The certificate of etcd's authority, for https
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CACERT")]
    cacert: Option<PathBuf>,
    /// A client certificate for etcd
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CERT", requires_all = ["cacert", "key"])]
    cert: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE", env = "ETCDCTL_KEY", requires = "cert")]
    key: Option<PathBuf>,
    /// A user of etcd who may read all keys. The password may also be in ETCDCTL_PASSWORD
    #[arg(long, value_name = "NAME[:PASSWORD]", env = "ETCDCTL_USER", hide_env_values = true)]
    user: Option<String>,
    /// Keep copying etcd's changes until --switch-over. The store serves no keys meanwhile
    #[arg(long, conflicts_with_all = ["check", "compare", "live"])]
    follow: bool,
    /// After etcd's clients have stopped: copy the last changes, compare the keys, and serve them
    #[arg(long, conflicts_with_all = ["follow", "check", "compare", "accept", "replace", "live"])]
    switch_over: bool,
    /// With --switch-over: etcd is lost, so serve what was copied without a check
    #[arg(long, requires = "switch_over", conflicts_with_all = ["follow", "users"])]
    force: bool,
    /// Copy users, roles and password hashes too, through this client URL of synod. The
    /// certificates for etcd are used
    #[arg(long, value_name = "ENDPOINT", group = "users")]
    users_to: Option<String>,
    /// With --switch-over: leave etcd's users behind
    #[arg(long, requires = "switch_over", group = "users")]
    without_users: bool,
    #[command(flatten)]
    moving: MoveArgs,
}

pub(super) async fn run(args: &ImportArgs, cluster: &ClusterArgs) -> Result<Exit> {
    args.moving.validate(&check::GAPS)?;
    if args.switch_over && args.moving.delete_extra && args.users_to.is_none() {
        let why = "with --switch-over, --delete-extra deletes only rights, and needs --users-to";
        return Err(Failure::usage(format!("{why}; nothing was changed")));
    } else if args.force {
        return follow::force(&connect(cluster).await?, cluster).await;
    }
    let mut source = Source::open(args).await?;
    let kv = connect(cluster).await?;
    let outcome = import(&mut source, &kv, cluster).await;
    kv.close().await;
    outcome.map_err(|failure| source.with_effects(failure))
}

async fn connect(cluster: &ClusterArgs) -> Result<KvClient> {
    Ok(cluster.target()?.connect().await?.without_deadline())
}

/// Checks, and then copies in the way that the arguments ask for.
async fn import(source: &mut Source<'_>, kv: &KvClient, cluster: &ClusterArgs) -> Result<Exit> {
    let args = source.args;
    check_access(kv).await?;
    source.store_id = check::store_id(cluster).await?;
    if args.switch_over {
        return follow::switch_over(source, kv, cluster).await;
    } else if args.moving.compare {
        return only_compare(source, kv, cluster).await;
    }

    // A copy that is resumed has passed its check, and must not wait for another scan.
    let is_resumed = args.follow && follow::has_copy(kv).await?;
    let mut users = Users::open(source, kv).await?;
    if !is_resumed {
        if let Some(exit) = check::run(source, kv, users.as_ref(), cluster).await? {
            return Ok(exit);
        }
        // The users come first, so that a snapshot that cannot be used costs no keys.
        if let Some(users) = &mut users {
            users.copy().await?;
        }
        if args.moving.replaces() {
            clear(source, kv).await?;
        }
    }
    if !args.follow {
        return once::run(source, kv, users, cluster).await;
    }
    drop(users);
    follow::run(source, kv, cluster).await
}

/// Names the remedy if the store is closed to this command, which cannot log in without TLS.
async fn check_access(kv: &KvClient) -> Result<()> {
    match kv.evaluate(Read::Stats).await {
        Err(error) if error.is_denial() && Connector::current().tls().is_none() => {
            let what = format!(
                "{error}; run this command on the leader's machine, as its user or root; \
                 nothing was changed"
            );
            Err(Failure::new(Exit::NotDone, what))
        }
        // The following steps report any other failure.
        Ok(_) | Err(_) => Ok(()),
    }
}

async fn only_compare(source: &Source<'_>, kv: &KvClient, cluster: &ClusterArgs) -> Result<Exit> {
    let header = source.header().await.map_err(|status| source.failed(status.message))?;
    if source.store_id == Some(header.cluster_id) {
        return Err(source.failed("it has synod's cluster id; check --etcd and --cluster"));
    }
    let are_users_equal = match Users::open(source, kv).await? {
        Some(users) => users.compare().await?,
        None => true,
    };

    let original = Scan::of_etcd(source, header.revision as u64);
    let copied = record::copied_revision(kv).await?;
    let comparison = compare::run(source, original, Scan::of_store(kv, 0), copied).await?;
    let exit = comparison.conclude(&source.args.moving, cluster.json);
    Ok(if are_users_equal || source.args.moving.live { exit } else { Exit::No })
}

/// Deletes the keys and leases of a rehearsal.
async fn clear(source: &Source<'_>, kv: &KvClient) -> Result<()> {
    let leases = match kv.evaluate(Read::Leases).await {
        // A store that follows has no keys of its own.
        Err(RequestError::Store(Error::Following)) => return Ok(()),
        leases => leases?.output,
    };
    let mut progress = Progress::new("copy", "old keys deleted");
    loop {
        // Deleting all keys at once could exceed the limit of a write.
        let (page, _) = kv.page(Range { keys_only: true, ..Range::new(Span::all()) }).await?;
        let Some(last) = page.keys.last() else { break };
        let end = Some([&last.key()[..], &[0]].concat().into());
        let keys = Span::Range { start: page.keys[0].key().clone(), end };
        source.record_effect(CLEARED);
        kv.execute(Write::Delete(Delete { keys, prev: false })).await?;
        progress.advance(page.keys.len());
    }
    let Output::Leases(leases) = leases else {
        return Err(source.failed("synod listed no leases"));
    };
    for batch in leases.chunks(BATCH_REVOCATIONS) {
        source.record_effect(CLEARED);
        for result in join_all(batch.iter().map(|lease| kv.revoke(*lease))).await {
            match result {
                Ok(_) | Err(RequestError::Store(Error::LeaseNotFound)) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

/// Keeps anonymous callers out from the switch on, even if this command is killed before it enables
/// authentication. `false` withdraws that request of an earlier attempt.
async fn close_keys(kv: &KvClient, is_closed: bool) -> Result<()> {
    let mark = Configure::Metadata(AWAITS_AUTHENTICATION.into(), is_closed.then(Bytes::new));
    Ok(kv.execute(Write::Configure(mark)).await.map(drop)?)
}

async fn step(kv: &KvClient, step: Import) -> Result<Output> {
    Ok(kv.execute(Write::Import(step)).await?.output)
}

/// An import that has begun.
struct Loader<'a> {
    source: &'a Source<'a>,
    kv: &'a KvClient,
    import: u64,
    leases: BTreeSet<LeaseId>,
}

impl<'a> Loader<'a> {
    async fn begin(source: &'a Source<'a>, kv: &'a KvClient, revision: u64) -> Result<Self> {
        // Clients of a rehearsal must see the revision rise. A new store is at 1, and has had none.
        let used = kv.evaluate(Read::Settings).await?.revision;
        let is_reused = source.args.moving.replaces() && used > 1;
        let revision = if is_reused { revision.max(used + 1) } else { revision };
        let Output::Importing { import } = step(kv, Import::Begin { revision }).await? else {
            return Err(source.failed("no import began"));
        };
        Ok(Self { source, kv, import, leases: BTreeSet::new() })
    }

    /// Loads all of etcd's current leases, also those without keys.
    async fn load_leases(&mut self) -> Result<()> {
        for ids in self.source.leases().await?.chunks(STEP_LEASES) {
            let leases = self.new_leases(ids.iter().copied()).await?;
            step(self.kv, Import::Load { import: self.import, leases, keys: Vec::new() }).await?;
        }
        Ok(())
    }

    /// Loads the keys at `revision` with their leases.
    async fn load_keys(&mut self, revision: u64) -> Result<()> {
        let mut pages = self.source.pages(revision);
        let mut progress = Progress::new("copy", "keys");
        while let Some(page) = pages.next().await? {
            page.iter().try_for_each(|key| self.source.check_size(key))?;
            let mut rest = &page[..];
            while !rest.is_empty() {
                let keys;
                (keys, rest) = rest.split_at(step_length(rest.iter().map(KeyValue::size_bytes)));
                let leases = self.new_leases(keys.iter().map(KeyValue::lease)).await?;
                let load = Import::Load { import: self.import, leases, keys: keys.to_vec() };
                step(self.kv, load).await?;
                progress.advance(keys.len());
            }
        }
        Ok(())
    }

    /// The leases that have not been loaded, each with its time to live in seconds.
    async fn new_leases(
        &mut self,
        ids: impl Iterator<Item = LeaseId>,
    ) -> Result<Vec<(LeaseId, u64)>> {
        let mut leases = Vec::new();
        for id in ids.filter(|id| *id != NO_LEASE && self.leases.insert(*id)) {
            let ttl_s = self.source.ttl_s(id).await;
            leases.push((id, ttl_s.map_err(|status| self.source.failed(status.message))?));
        }
        Ok(leases)
    }
}

/// The number of items with these sizes that fit into one step. At least 1.
fn step_length(sizes_bytes: impl Iterator<Item = usize>) -> usize {
    let mut total_bytes = 0;
    let fitting = sizes_bytes.take_while(|size_bytes| {
        total_bytes += size_bytes;
        total_bytes <= STEP_BYTES
    });
    fitting.count().max(1)
}
