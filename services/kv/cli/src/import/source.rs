//! The etcd that an import reads.

use std::cell::RefCell;
use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use synod_cli::exit::{Exit, Failure, Result};
use synod_client::mvcc::{KeyValue, LeaseId};
use synod_kv_core::limits::{MAX_PAIR_BYTES, MIN_TTL_S};
use synod_kv_etcd::Status;
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    AuthenticateRequest, LeaseLeasesRequest, LeaseTimeToLiveRequest, RangeRequest, RangeResponse,
    ResponseHeader, Rpc,
};
use synod_tls::{Connector, Files, Tls};
use tokio::time::timeout;

use super::ImportArgs;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The size that a page of keys from etcd should have. etcd limits pages only by count.
const PAGE_BYTES: usize = 8 << 20;
const FIRST_PAGE_KEYS: usize = 16;
const MAX_PAGE_KEYS: usize = 4_096;
/// As the start and the end of a range, this means all keys.
pub(super) const ZERO: Bytes = Bytes::from_static(&[0]);
const UNCHANGED: &str = "nothing was changed";

pub(super) struct Source<'a> {
    pub(super) args: &'a ImportArgs,
    pub(super) client: Client,
    /// The id of the cluster that gets the copy, if it is known.
    pub(super) store_id: Option<u64>,
    /// The changes that the command has made so far, as the last words of its errors.
    effects: RefCell<Vec<&'static str>>,
}

fn usage(why: impl Display) -> Failure {
    Failure::usage(format!("{why}; {UNCHANGED}"))
}

/// The connector for a server of etcd's API, with the certificates in `args` if its URL has https.
pub(super) fn connector(args: &ImportArgs, endpoint: &str) -> Result<Connector> {
    Ok(match &args.cacert {
        None if endpoint.starts_with("https://") => return Err(usage("https needs --cacert")),
        Some(ca) if !endpoint.starts_with("http://") => {
            let own = args.cert.clone().zip(args.key.clone());
            Connector::new(Tls::client(Files { own, ..Files::trusting(ca) }).map_err(usage)?)
        }
        Some(_) | None => Connector::default(),
    })
}

pub(super) async fn connect(args: &ImportArgs, endpoint: &str) -> Result<Client> {
    let connector = connector(args, endpoint)?;
    let connected = timeout(CONNECT_TIMEOUT, Client::connect_with(&connector, endpoint)).await;
    connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
        Failure::unreachable(format!("cannot connect to etcd at {endpoint}: {error}"))
    })
}

pub(super) async fn call<Q: Rpc>(
    client: &Client,
    request: &Q,
) -> std::result::Result<Q::Response, Status> {
    timeout(CALL_TIMEOUT, client.call(request)).await.unwrap_or(Err(Status::TIMEOUT))
}

impl<'a> Source<'a> {
    pub(super) async fn open(args: &'a ImportArgs) -> Result<Self> {
        if args.cacert.is_some() && args.etcd.starts_with("http://") {
            return Err(usage("--cacert needs https"));
        }
        let client = connect(args, &args.etcd).await?;
        let mut source = Self { args, client, store_id: None, effects: RefCell::default() };
        if let Some(user) = &args.user {
            let (name, password) = match (user.split_once(':'), std::env::var("ETCDCTL_PASSWORD")) {
                (_, Ok(password)) => (user.clone(), password),
                (Some((name, password)), _) => (name.into(), password.into()),
                (None, Err(_)) => {
                    return Err(usage("--user needs a password, or ETCDCTL_PASSWORD"));
                }
            };
            let token = source.call(&AuthenticateRequest { name, password }).await?.token;
            let client = source.client.clone().with_metadata("token", &token);
            source.client = client.map_err(|error| source.failed(error))?;
        }
        Ok(source)
    }

    pub(super) async fn call<Q: Rpc>(&self, request: &Q) -> Result<Q::Response> {
        call(&self.client, request).await.map_err(|status| match status == Status::COMPACTED {
            true => self.failed("the revision was compacted during the import; try again"),
            false => self.failed(status.message),
        })
    }

    pub(super) fn failed(&self, why: impl Display) -> Failure {
        let what = format!("etcd at {}: {why}; {}", self.args.etcd, self.effects());
        Failure::new(Exit::NotDone, what)
    }

    pub(super) fn record_effect(&self, effect: &'static str) {
        let mut effects = self.effects.borrow_mut();
        if !effects.contains(&effect) {
            effects.push(effect);
        }
    }

    pub(super) fn effects(&self) -> String {
        let effects = self.effects.borrow();
        if effects.is_empty() { UNCHANGED.into() } else { effects.join("; ") }
    }

    /// Corrects a failure that describes only its own request, after earlier ones have had effects.
    pub(super) fn with_effects(&self, failure: Failure) -> Failure {
        let effects = self.effects();
        // The answer "no" comes from a comparison, which describes the state itself.
        if effects == UNCHANGED || failure.exit == Exit::No || failure.what.contains(&effects) {
            return failure;
        }
        // The other exit codes promise that nothing was changed.
        let exit = if failure.exit == Exit::NotDone { Exit::NotDone } else { Exit::Unknown };
        let what = failure.what.replace(&format!("; {UNCHANGED}"), "");
        Failure::new(exit, format!("{what}; {effects}"))
    }

    /// The current revision, and the number of keys at it.
    pub(super) async fn count(&self) -> Result<(u64, u64)> {
        let response = self.call(&RangeRequest { count_only: true, ..all_keys() }).await?;
        Ok((response.header.unwrap_or_default().revision as u64, response.count as u64))
    }

    /// The cluster's id and its current revision.
    pub(super) async fn header(&self) -> std::result::Result<ResponseHeader, Status> {
        let request = RangeRequest { key: ZERO, count_only: true, ..RangeRequest::default() };
        Ok(call(&self.client, &request).await?.header.unwrap_or_default())
    }

    pub(super) async fn leases(&self) -> Result<Vec<LeaseId>> {
        Ok(self.call(&LeaseLeasesRequest {}).await?.leases.iter().map(|lease| lease.id).collect())
    }

    /// The granted time to live. A lease that has ended reports 0, and then ends soon here too.
    pub(super) async fn ttl_s(&self, id: LeaseId) -> std::result::Result<u64, Status> {
        let lease = call(&self.client, &LeaseTimeToLiveRequest { id, keys: false }).await?;
        Ok(u64::try_from(lease.granted_ttl).unwrap_or(0).max(MIN_TTL_S))
    }

    pub(super) async fn has_lease(&self, id: LeaseId) -> Result<bool> {
        Ok(self.call(&LeaseTimeToLiveRequest { id, keys: false }).await?.granted_ttl > 0)
    }

    /// Reads all keys at `revision`.
    pub(super) fn pages(&self, revision: u64) -> Pages<'_> {
        let first =
            RangeRequest { revision: revision as i64, limit: FIRST_PAGE_KEYS as i64, ..all_keys() };
        Pages { source: self, next: Some(first) }
    }

    /// Fails if a key is too large for the store.
    pub(super) fn check_size(&self, key: &KeyValue) -> Result<()> {
        match key.key().len() + key.value().len() {
            ..=MAX_PAIR_BYTES => Ok(()),
            size => Err(self.failed(format!(
                "the key {:?} has {size} bytes with its value, and synod keeps at most \
                 {MAX_PAIR_BYTES}",
                key.key()
            ))),
        }
    }
}

fn all_keys() -> RangeRequest {
    RangeRequest { key: ZERO, range_end: ZERO, ..RangeRequest::default() }
}

/// The keys of one revision, in order.
pub(super) struct Pages<'a> {
    source: &'a Source<'a>,
    next: Option<RangeRequest>,
}

impl Pages<'_> {
    pub(super) async fn next(&mut self) -> Result<Option<Vec<KeyValue>>> {
        let Some(request) = self.next.take() else { return Ok(None) };
        let RangeResponse { kvs, more, .. } = self.source.call(&request).await?;
        let keys = Vec::from_iter(kvs.into_iter().map(KeyValue::from));
        if let Some(last) = keys.last().filter(|_| more) {
            let bytes: usize = keys.iter().map(KeyValue::size_bytes).sum();
            let limit =
                (keys.len() * PAGE_BYTES / bytes).clamp(1, MAX_PAGE_KEYS.min(4 * keys.len()));
            let key = [&last.key()[..], &[0]].concat().into();
            self.next = Some(RangeRequest { key, limit: limit as i64, ..request });
        }
        Ok(Some(keys))
    }
}
