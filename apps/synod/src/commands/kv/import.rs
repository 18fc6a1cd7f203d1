//! `synod kv import`: copies the keys and leases of an etcd, at one revision, into an empty store.
//!
//! The store shows nothing before the last step, so a failed import can simply be repeated.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::target::ClusterArgs;
use synod_cli::{note, outln};
use synod_kv_client::mvcc::{self, Import, LeaseId, NO_LEASE, Output, Write};
use synod_kv_client::{Clerk, Entry};
use synod_kv_core::limits::MIN_TTL_S;
use synod_kv_etcd::Status;
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    AuthenticateRequest, KeyValue, LeaseLeasesRequest, LeaseTimeToLiveRequest, RangeRequest,
    RangeResponse, Rpc,
};
use synod_tls::{Connector, Files, Tls};
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The size that a page of keys from etcd should have. etcd limits pages only by count.
const PAGE_BYTES: usize = 8 << 20;
const FIRST_PAGE_KEYS: usize = 16;
const MAX_PAGE_KEYS: usize = 4_096;
/// Maximum size of the keys in one command, unless it has only one.
const STEP_BYTES: usize = 512 << 10;
const STEP_LEASES: usize = 4_096;

#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// A client URL of the etcd to copy, such as http://127.0.0.1:2379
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
}

pub(super) async fn run(args: &ImportArgs, cluster: &ClusterArgs) -> Result<Exit> {
    let source = Source::open(args).await?;
    let clerk = cluster.target()?.connect().await?.without_deadline();
    let (revision, count) = source.state().await?;
    let begun = clerk.execute(Write::Import(Import::Begin { revision })).await?;
    let Output::Importing { import } = begun.output else {
        return Err(source.failed("no import began"));
    };
    let mut loader = Loader { source: &source, clerk: &clerk, import, leases: BTreeSet::new() };
    if let Err(failure) = loader.load(revision).await {
        // If this fails too, the next write or import discards what was loaded.
        loader.step(Import::Abort { import }).await.ok();
        return Err(failure);
    }
    loader.step(Import::Finish { import, keys: count }).await?;
    let leases = loader.leases.len();
    clerk.close().await;

    let latest = source.state().await.ok().map(|(latest, _)| latest);
    if cluster.json {
        let done = json!({ "keys": count, "leases": leases, "revision": revision, "etcd_revision": latest });
        print_json(&done);
    } else {
        outln!("imported {count} keys and {leases} leases at revision {revision}");
    }
    if let Some(latest) = latest.filter(|latest| *latest > revision) {
        note!("etcd has reached revision {latest} meanwhile; those changes were NOT copied");
    }
    if args.user.is_some() || args.cert.is_some() {
        note!("users and roles were NOT copied; add them again with etcdctl");
    }
    Ok(Exit::Done)
}

/// The etcd that is copied.
struct Source<'a> {
    endpoint: &'a str,
    client: Client,
}

impl<'a> Source<'a> {
    async fn open(args: &'a ImportArgs) -> Result<Self> {
        let usage =
            |why: &dyn std::fmt::Display| Failure::usage(format!("{why}; nothing was changed"));
        let endpoint = &*args.etcd;
        let connector = match &args.cacert {
            Some(_) if endpoint.starts_with("http://") => {
                return Err(usage(&"--cacert needs https"));
            }
            None if endpoint.starts_with("https://") => return Err(usage(&"https needs --cacert")),
            None => Connector::default(),
            Some(ca) => {
                let own = args.cert.clone().zip(args.key.clone());
                let tls = Tls::client(Files { own, ..Files::trusting(ca) });
                Connector::new(tls.map_err(|error| usage(&error))?)
            }
        };
        let connected = timeout(CONNECT_TIMEOUT, Client::connect_with(&connector, endpoint)).await;
        let client = connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
            Failure::unreachable(format!("cannot connect to etcd at {endpoint}: {error}"))
        })?;
        let mut source = Self { endpoint, client };
        if let Some(user) = &args.user {
            let (name, password) = match (user.split_once(':'), std::env::var("ETCDCTL_PASSWORD")) {
                (_, Ok(password)) => (user.clone(), password),
                (Some((name, password)), _) => (name.into(), password.into()),
                (None, Err(_)) => {
                    return Err(usage(&"--user needs a password, or ETCDCTL_PASSWORD"));
                }
            };
            let token = source.call(&AuthenticateRequest { name, password }).await?.token;
            let client = source.client.clone().with_metadata("token", &token);
            source.client = client.map_err(|error| source.failed(error))?;
        }
        Ok(source)
    }

    async fn call<Q: Rpc>(&self, request: &Q) -> Result<Q::Response> {
        match timeout(CALL_TIMEOUT, self.client.call(request)).await.unwrap_or(Err(Status::TIMEOUT))
        {
            Err(status) if status == Status::COMPACTED => {
                Err(self.failed("the revision was compacted during the import; try again"))
            }
            outcome => outcome.map_err(|status| self.failed(status.message)),
        }
    }

    fn failed(&self, why: impl std::fmt::Display) -> Failure {
        let what = format!("etcd at {}: {why}; nothing was changed", self.endpoint);
        Failure::new(Exit::NotDone, what)
    }

    /// The current revision, and the number of keys at it.
    async fn state(&self) -> Result<(u64, u64)> {
        let response = self.call(&RangeRequest { count_only: true, ..all_keys() }).await?;
        Ok((response.header.unwrap_or_default().revision as u64, response.count as u64))
    }
}

fn all_keys() -> RangeRequest {
    let zero = Bytes::from_static(&[0]);
    RangeRequest { key: zero.clone(), range_end: zero, ..RangeRequest::default() }
}

/// An import that has begun.
struct Loader<'a> {
    source: &'a Source<'a>,
    clerk: &'a Clerk,
    import: u64,
    /// The leases that have been loaded.
    leases: BTreeSet<LeaseId>,
}

impl Loader<'_> {
    async fn load(&mut self, revision: u64) -> Result<()> {
        let listed = self.source.call(&LeaseLeasesRequest {}).await?.leases;
        for leases in listed.chunks(STEP_LEASES) {
            let leases = self.new_leases(leases.iter().map(|lease| lease.id)).await?;
            self.step(Import::Load { import: self.import, leases, keys: Vec::new() }).await?;
        }
        let mut request =
            RangeRequest { revision: revision as i64, limit: FIRST_PAGE_KEYS as i64, ..all_keys() };
        loop {
            let RangeResponse { kvs, more, .. } = self.source.call(&request).await?;
            let keys: Vec<_> = kvs.into_iter().map(convert).collect();
            self.load_keys(&keys).await?;
            let Some(last) = keys.last().filter(|_| more) else { return Ok(()) };
            let bytes: usize = keys.iter().map(mvcc::KeyValue::size_bytes).sum();
            let limit =
                (keys.len() * PAGE_BYTES / bytes).clamp(1, MAX_PAGE_KEYS.min(4 * keys.len()));
            (request.key, request.limit) = ([&last.key()[..], &[0]].concat().into(), limit as i64);
        }
    }

    async fn load_keys(&mut self, mut rest: &[mvcc::KeyValue]) -> Result<()> {
        while !rest.is_empty() {
            let mut bytes = 0;
            let fitting = rest.iter().take_while(|key| {
                bytes += key.size_bytes();
                bytes <= STEP_BYTES
            });
            let keys;
            (keys, rest) = rest.split_at(fitting.count().max(1));
            let leases = self.new_leases(keys.iter().map(mvcc::KeyValue::lease)).await?;
            self.step(Import::Load { import: self.import, leases, keys: keys.to_vec() }).await?;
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
            let lease = self.source.call(&LeaseTimeToLiveRequest { id, keys: false }).await?;
            // A lease that has ended since the revision reports 0, and then ends soon here too.
            leases.push((id, u64::try_from(lease.granted_ttl).unwrap_or(0).max(MIN_TTL_S)));
        }
        Ok(leases)
    }

    async fn step(&self, step: Import) -> Result<()> {
        self.clerk.execute(Write::Import(step)).await?;
        Ok(())
    }
}

fn convert(key: KeyValue) -> mvcc::KeyValue {
    let entry = Entry {
        value: key.value,
        create_revision: key.create_revision as u64,
        mod_revision: key.mod_revision as u64,
        version: key.version as u64,
    };
    mvcc::KeyValue::new(key.key, entry, key.lease)
}
