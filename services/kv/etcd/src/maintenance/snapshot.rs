//! `etcdctl snapshot save`: one file that both synod and etcd restore.
//!
//! ```text
//!  etcd's database: keys and leases │ a synod backup │ zeros up to a multiple of 512 │ SHA-256
//! ```
//!
//! etcd's tools ignore what follows the database, and `synod restore` skips the database.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use prost::encoding::int64;
use ring::digest::{Context, SHA256};
use synod_http::backup::{MAX_CONCURRENT, Sources};
use synod_kv_core::message::Span;
use synod_kv_core::mvcc::{
    self, Error, LeaseId, NO_LEASE, Output, Range, Read, SortOrder, SortTarget,
};
use synod_kv_server::{CallError, Consistency};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::spawn_blocking;

use super::UNEXPECTED;
use super::bolt::Writer;
use crate::call::{Api, Call};
use crate::messages::{KeyValue, SnapshotRequest, SnapshotResponse};
use crate::streams::{Requests, Responses};
use crate::{Code, Status, auth};

/// Size of the pieces that are sent. Clients accept messages of 4 MiB by default.
const PIECE_BYTES: usize = 64 << 10;
/// `etcdctl` recognises the checksum by the file's size modulo this.
const ALIGNMENT_BYTES: usize = 512;
const CHECKSUM_BYTES: u64 = 32;

/// The buckets that etcd expects and that stay empty.
const EMPTY_BUCKETS: [&str; 7] =
    ["alarm", "auth", "authRoles", "authUsers", "cluster", "members", "members_removed"];

/// The means to take backups of a node.
pub(crate) struct Backups {
    sources: Sources,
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
    call.api.prepare().await?;
    let backup = sources.stream(&call.api.http, encoders.clone()).await;
    let backup =
        backup.map_err(|(_, why)| Status::new(Code::Unavailable, format!("synod: {why}")))?;
    let database = Database::read(&call.api).await?;
    let (sender, pages) = mpsc::channel(1);
    let writer = spawn_blocking(move || database.send(&sender));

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

/// The keys at one revision, and their leases.
struct Database {
    revision: u64,
    /// Sorted by the revision of their last change.
    keys: Vec<mvcc::KeyValue>,
    /// Each lease with its time to live in seconds, in the order of etcd's bucket.
    leases: BTreeMap<[u8; 8], (LeaseId, u64)>,
}

impl Database {
    async fn read(api: &Api) -> Result<Self, Status> {
        let all = Range::new(Span::Range { start: Bytes::new(), end: None });
        let all = Range { order: SortOrder::Ascend, sort_by: SortTarget::Modified, ..all };
        let done = api.store.read(Read::Range(all), Consistency::Linearizable).await?;
        let listed = api.store.read(Read::Leases, Consistency::Serializable).await?;
        let (Output::Range(page), Output::Leases(listed)) = (done.output, listed.output) else {
            return Err(UNEXPECTED);
        };
        let mut leases = BTreeMap::new();
        for lease in page.keys.iter().map(mvcc::KeyValue::lease).chain(listed) {
            if lease == NO_LEASE || leases.contains_key(&lease.to_be_bytes()) {
                continue;
            }
            let read =
                api.store.read(Read::Lease { lease, keys: false }, Consistency::Serializable);
            let ttl_s = match read.await.map(|done| done.output) {
                Ok(Output::Lease(info)) => info.ttl_s,
                // The lease has ended since the keys were read.
                Err(CallError::Store(Error::LeaseNotFound)) => 1,
                Ok(_) => return Err(UNEXPECTED),
                Err(error) => return Err(error.into()),
            };
            leases.insert(lease.to_be_bytes(), (lease, ttl_s));
        }
        Ok(Self { revision: done.revision, keys: page.keys, leases })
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
        let revisions = self.keys.chunk_by(|one, other| one.mod_revision() == other.mod_revision());
        let keys = revisions
            .flat_map(|keys| (0..).zip(keys))
            .map(|(position, key)| (revision_key(key.mod_revision(), position), encode(key)));
        writer.bucket("key", keys)?;
        let leases = self.leases.iter().map(|(key, (lease, ttl_s))| {
            let mut message = Vec::new();
            int64::encode(1, lease, &mut message);
            int64::encode(2, &(*ttl_s as i64), &mut message);
            (key.to_vec(), message)
        });
        writer.bucket("lease", leases)?;
        // The file has no history, which to etcd means that it is compacted at its revision.
        let marks = ["finishedCompactRev", "scheduledCompactRev"];
        let marks = marks.map(|name| (name.into(), revision_key(self.revision, 0)));
        writer.bucket("meta", marks.into_iter())?;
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
