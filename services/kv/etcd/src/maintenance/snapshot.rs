//! `etcdctl snapshot save`: one file that both synod and etcd restore.
//!
//! ```text
//!  etcd's database: keys and leases │ a synod backup │ zeros up to a multiple of 512 │ SHA-256
//! ```
//!
//! etcd's tools ignore what follows the database, and `synod restore` skips the database. The
//! database also has synod's users, in a bucket that etcd ignores and its restore keeps.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use prost::encoding::int64;
use ring::digest::{Context, SHA256};
use synod_consensus::StateMachine;
use synod_http::backup::{Freshness, MAX_CONCURRENT, Sources};
use synod_io::task::spawn_read_only;
use synod_kv_core::Store;
use synod_kv_core::mvcc::{self, Read};
use synod_kv_server::Consistency;
use synod_rights::Rights;
use synod_runtime::Frozen;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

use super::UNEXPECTED;
use super::bolt::Writer;
use crate::call::{Api, Call};
use crate::files::database::USERS_BUCKET;
use crate::files::keys::Listing;
use crate::messages::{KeyValue, SnapshotRequest, SnapshotResponse};
use crate::streams::{Requests, Responses};
use crate::{Code, Status, auth};

/// Time for which a snapshot waits for a majority.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(5);
/// Size of the pieces that are sent. Clients accept messages of 4 MiB by default.
const PIECE_BYTES: usize = 64 << 10;
/// `etcdctl` recognises the checksum by the file's size modulo this.
pub(crate) const ALIGNMENT_BYTES: usize = 512;
pub(crate) const CHECKSUM_BYTES: u64 = 32;

/// The buckets that etcd expects and that stay empty.
const EMPTY_BUCKETS: [&str; 7] =
    ["alarm", "auth", "authRoles", "authUsers", "cluster", "members", "members_removed"];

pub(crate) struct Backups {
    pub(super) sources: Sources,
    /// Limits the snapshots that are being sent.
    snapshots: Semaphore,
    /// Limits the threads that encode their backups.
    encoders: Arc<Semaphore>,
}

impl Backups {
    pub(crate) fn new(sources: Sources) -> Self {
        let limit = || Semaphore::new(MAX_CONCURRENT);
        Self { sources, snapshots: limit(), encoders: limit().into() }
    }
}

pub(crate) async fn snapshot(
    call: Call,
    requests: Requests<SnapshotRequest>,
    responses: Responses<SnapshotResponse>,
) -> Result<(), Status> {
    requests.single().await?;
    auth::permissions(&call).await?.allow_snapshot(send(&call, &responses)).await
}

async fn send(call: &Call, responses: &Responses<SnapshotResponse>) -> Result<(), Status> {
    let Backups { sources, snapshots, encoders } = &call.api.backups;
    let _slot = snapshots.try_acquire().map_err(|_| Status::TOO_MANY_REQUESTS)?;
    let freshness = freshness(&call.api).await;
    let (mut store, mut rights) = (None, None);
    let mut keep = |frozen: &Frozen| {
        store = store.take().or_else(|| frozen.state::<Store>().cloned());
        rights = rights.take().or_else(|| frozen.state::<Rights>().cloned());
    };
    let backup = sources.stream_with(&call.api.http, encoders.clone(), freshness, &mut keep).await;
    let backup =
        backup.map_err(|(_, why)| Status::new(Code::Unavailable, format!("synod: {why}")))?;

    let (store, rights) = (store.ok_or(UNEXPECTED)?, rights.unwrap_or_default());
    let database = spawn_read_only(move || Database::of(&store, rights));
    let database = database.await.map_err(|_| Status::STOPPED)??;
    let (sender, pages) = mpsc::channel(1);
    let writer = spawn_read_only(move || database.send(&sender));

    let (mut checksum, mut size) = (Context::new(&SHA256), 0);
    for mut part in [pages, backup] {
        while let Some(bytes) = part.recv().await {
            checksum.update(&bytes);
            size += bytes.len();
            for piece in bytes.chunks(PIECE_BYTES) {
                let blob = bytes.slice_ref(piece);
                // The size is not known in advance, so `remaining_bytes` is a lower bound.
                let piece =
                    SnapshotResponse { header: None, remaining_bytes: CHECKSUM_BYTES, blob };
                responses.send(&piece).await?;
            }
        }
    }
    writer.await.map_err(|_| Status::STOPPED)?;
    let mut end = vec![0; size.next_multiple_of(ALIGNMENT_BYTES) - size];
    checksum.update(&end);
    end.extend(checksum.finish().as_ref());
    responses.send(&SnapshotResponse { header: None, remaining_bytes: 0, blob: end.into() }).await
}

/// As in etcd, the survivor of a lost majority still gives a snapshot.
async fn freshness(api: &Api) -> Freshness {
    let barrier = api.read(Read::Settings, Consistency::Linearizable);
    if let Ok(Ok(_)) = timeout(MAJORITY_TIMEOUT, barrier).await {
        return Freshness::Current;
    }
    tracing::warn!("no majority answers, so the snapshot has only this member's state");
    Freshness::Applied
}

struct Database {
    /// The keys by the revision of their last change, and the leases in the order of their bucket.
    listing: Listing,
    rights: Rights,
}

impl Database {
    fn of(store: &Store, rights: Rights) -> Result<Self, mvcc::Error> {
        let mut listing = Listing::of(store)?;
        listing.keys.sort_by_key(mvcc::KeyValue::mod_revision);
        listing.leases.sort_by_key(|(lease, _)| lease.to_be_bytes());
        Ok(Self { listing, rights })
    }

    /// Sends the file. Returns `None` if the receiver has gone.
    fn send(&self, sender: &mpsc::Sender<Bytes>) -> Option<()> {
        // The meta pages come first and name the last page, so a first pass only counts.
        let mut piece = self.write(&mut |_| Some(()))?;
        self.write(&mut |page| {
            piece.extend_from_slice(page);
            match piece.len() < PIECE_BYTES {
                true => Some(()),
                false => sender.blocking_send(std::mem::take(&mut piece).into()).ok(),
            }
        })?;
        sender.blocking_send(piece.into()).ok()
    }

    /// Writes all pages but the meta pages, which it returns.
    fn write(&self, sink: &mut dyn FnMut(&[u8]) -> Option<()>) -> Option<Vec<u8>> {
        let mut writer = Writer::new(sink);
        EMPTY_BUCKETS.iter().try_for_each(|name| writer.bucket(name, std::iter::empty()))?;
        let Listing { revision, keys, leases } = &self.listing;
        // `--bump-revision` counts from the last change in the file. If that is older than the
        // store's revision, a deletion of no key stands for the revision.
        let is_behind = keys.last().map_or(1, mvcc::KeyValue::mod_revision) < *revision;
        let last =
            is_behind.then(|| ([revision_key(*revision, 0), b"t".into()].concat(), Vec::new()));
        let revisions = keys.chunk_by(|one, other| one.mod_revision() == other.mod_revision());
        let keys = revisions
            .flat_map(|keys| (0..).zip(keys))
            .map(|(position, key)| (revision_key(key.mod_revision(), position), encode(key)));
        writer.bucket("key", keys.chain(last))?;
        let leases = leases.iter().map(|(lease, ttl_s)| {
            let mut message = Vec::new();
            int64::encode(1, lease, &mut message);
            int64::encode(2, &(*ttl_s as i64), &mut message);
            (lease.to_be_bytes().to_vec(), message)
        });
        writer.bucket("lease", leases)?;
        // The file has no history, which to etcd means that it is compacted at its revision.
        let marks = ["finishedCompactRev", "scheduledCompactRev"];
        let marks = marks.map(|name| (name.into(), revision_key(*revision, 0)));
        writer.bucket("meta", marks.into_iter())?;
        let rows = (0_u64..).zip(Rights::chunks(&self.rights));
        let rows = rows.map(|(number, row)| (number.to_be_bytes().to_vec(), row.to_vec()));
        writer.bucket(USERS_BUCKET, rows)?;
        writer.finish()
    }
}

fn encode(key: &mvcc::KeyValue) -> Vec<u8> {
    let message = KeyValue {
        key: key.key().clone(),
        create_revision: key.create_revision() as i64,
        mod_revision: key.mod_revision() as i64,
        version: key.version() as i64,
        value: key.value().clone(),
        lease: key.lease(),
    };
    message.encode_to_vec()
}

/// etcd's key for a change: its revision, and its position within the revision.
fn revision_key(revision: u64, position: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &position.to_be_bytes()].concat()
}
