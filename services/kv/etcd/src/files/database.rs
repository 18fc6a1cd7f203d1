//! Reads the buckets of etcd's database into a store.
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `key` | revision, `_`, position within it, and `t` for a deletion | the key with its value |
//! | `lease` | id | id and time to live |
//! | `meta` | a name | the position in the log, or the compacted revision |
//! | `alarm` | member and alarm | nothing |
//! | `synod` | a number | a row of synod's users, in a snapshot that synod wrote |

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::{Buf, Bytes};
use synod_consensus::{Index, StateMachine};
use synod_error::{bail, message};
use synod_kv_core::Store;
use synod_kv_core::limits::MAX_PAIR_BYTES;
use synod_kv_core::message::{Entry, Response};
use synod_kv_core::mvcc::{self, Configure, Import, LeaseId, NO_LEASE, Output, Write};
use synod_kv_core::wire::encode_write;
use synod_lifecycle::FeatureLevel;
use synod_rights::{Batch, Rights};

use super::bolt::Bolt;
use super::keys::Listing;
use super::records::{Lease, decode};
use super::users::Users;
use super::{Contents, Error, Position};
use crate::messages::{AlarmMember, AlarmType, KeyValue};

/// The bucket with synod's own users.
pub(crate) const USERS_BUCKET: &str = "synod";
/// The newest release whose files are known, as its major and minor number.
const NEWEST_RELEASE: [u64; 2] = [3, 6];
/// The size of a key in the bucket `key`, without the mark of a deletion.
const REVISION_BYTES: usize = 17;
/// The highest revision that is taken over. The store restores no snapshot beyond revision 2^62, so
/// later writes need room.
const MAX_REVISION: u64 = 1 << 61;

/// The state of an etcd.
pub(super) struct Database {
    pub(super) store: Store,
    /// The number of writes to `store`.
    writes: u64,
    /// The last entry of the log that the file includes.
    pub(super) applied: Position,
    /// The oldest revision that etcd can read.
    pub(super) compacted: i64,
    /// Each raised alarm, with its member.
    pub(super) alarms: BTreeSet<(u64, i32)>,
    pub(super) users: Users,
    /// The users of the synod that wrote the file.
    own_rights: Option<Rights>,
    /// Whether an earlier synod wrote the file, which kept its users outside the database.
    pub(super) lacks_users: bool,
    notes: Vec<String>,
}

impl Database {
    pub(super) fn read(bolt: &Bolt) -> Result<Self, Error> {
        check_version(bolt)?;
        let users = Users::read(bolt)?;
        // etcd ignores synod's users. Once it has run on the file, its own ones count.
        let own_rights = if users.has_served() { None } else { read_own_rights(bolt)? };
        let mut database = Self {
            store: Store::new(),
            writes: 0,
            applied: Position::default(),
            compacted: 0,
            alarms: BTreeSet::new(),
            lacks_users: !users.has_served() && own_rights.is_none(),
            users,
            own_rights,
            notes: Vec::new(),
        };
        database.read_meta(bolt)?;
        let listing = database.read_keys(bolt)?;
        if listing.revision > MAX_REVISION {
            let revision = listing.revision;
            let why = format!("its revision is {revision}, and synod takes at most {MAX_REVISION}");
            return Err(Error::unsupported(&bolt.path, why));
        }
        if let Some(key) = listing.keys.iter().find(|key| pair_bytes(key) > MAX_PAIR_BYTES) {
            let (name, size) = (key.key(), pair_bytes(key));
            let why = format!(
                "the key {name:?} has {size} bytes with its value, and synod keeps at most \
                 {MAX_PAIR_BYTES}"
            );
            return Err(Error::unsupported(&bolt.path, why));
        }
        database.load(listing).map_err(|why| bolt.damaged(why))?;
        Ok(database)
    }

    fn read_meta(&mut self, bolt: &Bolt) -> Result<(), Error> {
        bolt.each("meta", &mut |name, mut value| {
            let mut number = || value.try_get_u64().map_err(|_| "a number is incomplete");
            match name {
                b"consistent_index" => self.applied.index = number()?,
                b"term" => self.applied.term = number()?,
                // etcd finishes a scheduled compaction at its next start.
                b"finishedCompactRev" | b"scheduledCompactRev" => {
                    self.compacted = self.compacted.max(number()? as i64);
                }
                _ => {}
            }
            Ok(())
        })?;
        bolt.each("alarm", &mut |alarm, _| {
            let AlarmMember { member_id, alarm } = decode(alarm, "an alarm")?;
            self.alarms.insert((member_id, alarm));
            Ok(())
        })?;
        Ok(())
    }

    /// Reads all revisions in order, and keeps the last one of each key.
    fn read_keys(&mut self, bolt: &Bolt) -> Result<Listing, Error> {
        let mut leases = BTreeMap::new();
        bolt.each("lease", &mut |_, lease| {
            let Lease { id, ttl_s } = decode(lease, "a lease")?;
            leases.insert(id, ttl_s.max(0) as u64);
            Ok(())
        })?;

        // A compaction may have removed all changes of the last revisions.
        let mut revision = self.compacted.max(1) as u64;
        let mut latest = BTreeMap::new();
        let has_keys = bolt.each("key", &mut |mut position, value| {
            let is_deletion = match position.get(REVISION_BYTES..) {
                Some(b"") => false,
                Some(b"t") => true,
                _ => bail!("a revision is invalid"),
            };
            let changed = position.get_u64();
            revision = revision.max(changed);
            let key: KeyValue = decode(value, "a key")?;
            // `--bump-revision` adds a revision without a key.
            if is_deletion || value.is_empty() {
                latest.remove(&key.key);
            } else if key.mod_revision as u64 == changed {
                latest.insert(key.key.clone(), key);
            } else {
                bail!("the key {:?} is at the wrong revision", key.key);
            }
            Ok(())
        })?;
        if !has_keys {
            return Err(bolt.damaged("it is not a database of etcd: it has no bucket `key`"));
        }

        let keys = latest.into_values().map(|key| self.convert(key, &leases)).collect();
        Ok(Listing { revision, keys, leases: leases.into_iter().collect() })
    }

    fn convert(&mut self, mut key: KeyValue, leases: &BTreeMap<LeaseId, u64>) -> mvcc::KeyValue {
        // etcd keeps such a key forever.
        if key.lease != NO_LEASE && !leases.contains_key(&key.lease) {
            self.notes.push(format!("the key {:?} is kept without its missing lease", key.key));
            key.lease = NO_LEASE;
        }
        key.into()
    }

    fn load(&mut self, listing: Listing) -> Result<(), mvcc::Error> {
        self.store.cluster_mut().level = FeatureLevel::SUPPORTED;
        self.write(&Write::Configure(Configure::EnableEtcd))?;
        let begin = Write::Import(Import::Begin { revision: listing.revision });
        let Output::Importing { import } = self.write(&begin)? else {
            unreachable!("each write names its output");
        };
        listing.into_steps(import).try_for_each(|step| self.write(&Write::Import(step)).map(drop))
    }

    pub(super) fn write(&mut self, write: &Write) -> Result<Output, mvcc::Error> {
        self.writes += 1;
        match self.store.apply(Index(self.writes), &encode_write(write)) {
            Response::Mvcc(reply) => reply.map(|done| done.output),
            // The store decodes no command above its limit.
            _ => Err(mvcc::Error::TooLarge),
        }
    }

    pub(super) fn has_alarm(&self, kind: AlarmType) -> bool {
        self.alarms.iter().any(|(_, alarm)| *alarm == kind as i32)
    }

    pub(super) fn into_contents(mut self, path: &Path) -> Result<Contents, Error> {
        let unsupported =
            |why| Error::unsupported(path, format!("its users cannot be kept: {why}"));
        let users = self.users.changes().map_err(unsupported)?;
        let mut rights = Rights::default();
        // One change at a time, so that an error can name it.
        for change in &users {
            let batch = Batch { revision: rights.revision(), changes: vec![change.clone()] };
            let applied = rights.apply(Index::ZERO, &batch.encode());
            applied.map_err(|why| unsupported(message!("{change}: {why}")))?;
        }

        let is_corrupt = self.has_alarm(AlarmType::Corrupt);
        if !self.alarms.is_empty() {
            let name = if is_corrupt { "CORRUPT" } else { "NOSPACE" };
            self.notes.push(format!("etcd had raised the alarm {name}, which is not kept"));
        }
        let rights = self.own_rights.unwrap_or(rights);
        Ok(Contents { store: self.store, rights, notes: self.notes, is_corrupt, users })
    }
}

impl From<KeyValue> for mvcc::KeyValue {
    fn from(key: KeyValue) -> Self {
        let entry = Entry {
            value: key.value,
            create_revision: key.create_revision as u64,
            mod_revision: key.mod_revision as u64,
            version: key.version as u64,
        };
        Self::new(key.key, entry, key.lease)
    }
}

/// A later release may have buckets and requests that would be skipped here.
fn check_version(bolt: &Bolt) -> Result<(), Error> {
    let mut newer = None;
    for (bucket, key) in [("cluster", "clusterVersion"), ("meta", "storageVersion")] {
        bolt.each(bucket, &mut |name, value| {
            let version = String::from_utf8_lossy(value);
            let numbers = version.split('.').take(2).map(|number| number.parse().unwrap_or(0));
            if name == key.as_bytes() && numbers.gt(NEWEST_RELEASE) {
                newer = Some(version.into_owned());
            }
            Ok(())
        })?;
    }
    let [major, minor] = NEWEST_RELEASE;
    newer.map_or(Ok(()), |version| {
        let why = format!("it is of etcd {version:?}, and synod reads those up to {major}.{minor}");
        Err(Error::unsupported(&bolt.path, why))
    })
}

fn pair_bytes(key: &mvcc::KeyValue) -> usize {
    key.key().len() + key.value().len()
}

fn read_own_rights(bolt: &Bolt) -> Result<Option<Rights>, Error> {
    let mut rows = Vec::new();
    let has_bucket = bolt.each(USERS_BUCKET, &mut |_, row| {
        rows.push(Bytes::copy_from_slice(row));
        Ok(())
    })?;
    let rights = has_bucket.then(|| Rights::default().restore(rows.into_iter()));
    rights.transpose().map_err(|why| bolt.damaged(format!("its users cannot be read: {why}")))
}
