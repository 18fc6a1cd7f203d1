//! The replicated state. On the leader, the keys also have the effects that are not committed yet.
//!
//! `Server::apply` in `server/log.rs` calls `receive` for each entry, and `apply` for its records.
//! Next: [`Keyspace::apply`].

use std::borrow::Cow;
use std::collections::BTreeMap;

use synod_redis_keyspace::{Config, EventClasses, Keyspace, Now, Stats};
use synod_redis_scripts::ScriptCache;

use crate::coding::Malformed;
use crate::crossing::Crossings;
use crate::digest::Digest;
use crate::message::ClockReading;
use crate::record::{Header, Record};

/// The number of databases.
pub const DATABASES: u8 = 16;

/// The keys, the scripts and the settings.
#[derive(Debug)]
pub struct State {
    /// A database is created at its first use.
    databases: [Option<Box<Keyspace>>; DATABASES as usize],
    pub(crate) crossings: Crossings,
    seed: [u64; 4],
    /// Whether the databases keep journals, and whether they remove expired keys.
    is_led: bool,
    is_writable: bool,
    pub(crate) scripts: ScriptCache,
    pub(crate) settings: BTreeMap<String, String>,
    /// The value of the setting `maxmemory`, or 0.
    pub(crate) max_memory_bytes: u64,
    /// The last batch that has taken effect.
    pub(crate) last: Header,
    /// The index of the last entry that was not ignored.
    pub(crate) index: u64,
    /// A batch of which only the first pieces are in the log.
    pub(crate) partial: (Header, Vec<u8>),
    pub(crate) digest: Option<Digest>,
}

impl State {
    pub(crate) fn new(seed: [u64; 4]) -> Self {
        Self {
            databases: Default::default(),
            crossings: Crossings::default(),
            seed,
            is_led: false,
            is_writable: false,
            scripts: ScriptCache::default(),
            settings: BTreeMap::new(),
            max_memory_bytes: 0,
            last: Header::default(),
            index: 0,
            partial: Default::default(),
            digest: None,
        }
    }

    /// The totals of each database that was used.
    pub fn stats(&self) -> impl Iterator<Item = (u8, Stats)> {
        self.databases().map(|(index, keyspace)| (index, keyspace.stats()))
    }

    /// The index of the last entry that has changed the state.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// The memory of all keys.
    pub fn used_bytes(&self) -> u64 {
        self.stats().map(|(_, stats)| stats.used_bytes).sum()
    }

    /// The setting `maxmemory`. 0 is no limit.
    pub fn max_memory_bytes(&self) -> u64 {
        self.max_memory_bytes
    }

    /// The settings that `CONFIG SET` has changed.
    pub fn settings(&self) -> &BTreeMap<String, String> {
        &self.settings
    }

    /// The scripts that `EVALSHA` finds.
    pub fn scripts(&self) -> &ScriptCache {
        &self.scripts
    }

    /// The time of the last batch.
    pub(crate) fn last_reading(&self) -> ClockReading {
        let Header { id, stamp, .. } = self.last;
        ClockReading { leader: id.leader, index: self.index, clock_ms: stamp.clock_ms }
    }

    pub(crate) fn has_expiring_keys(&self) -> bool {
        self.stats().any(|(_, stats)| stats.expiring_keys > 0)
    }

    pub(crate) fn databases(&self) -> impl Iterator<Item = (u8, &Keyspace)> {
        (0..)
            .zip(&self.databases)
            .filter_map(|(index, keyspace)| Some((index, keyspace.as_deref()?)))
    }

    pub(crate) fn databases_mut(&mut self) -> impl Iterator<Item = (u8, &mut Keyspace)> {
        (0..)
            .zip(&mut self.databases)
            .filter_map(|(index, keyspace)| Some((index, keyspace.as_deref_mut()?)))
    }

    #[inline]
    pub(crate) fn database(&mut self, index: u8) -> &mut Keyspace {
        if self.databases[usize::from(index)].is_none() {
            let config = Config { seed: self.seed, ..Config::default() };
            self.databases[usize::from(index)] = Some(Box::new(Keyspace::new(config)));
            self.configure();
        }
        self.databases[usize::from(index)].as_mut().expect("the database was just created")
    }

    /// Two different databases.
    pub(crate) fn database_pair(&mut self, indexes: [u8; 2]) -> [&mut Keyspace; 2] {
        for index in indexes {
            self.database(index);
        }
        let pair = self.databases.get_disjoint_mut(indexes.map(usize::from)).expect("they differ");
        pair.map(|keyspace| keyspace.as_deref_mut().expect("the database was just created"))
    }

    pub(crate) fn set_role(&mut self, is_led: bool, is_writable: bool) {
        if (self.is_led, self.is_writable) != (is_led, is_writable) {
            (self.is_led, self.is_writable) = (is_led, is_writable);
            self.configure();
        }
    }

    fn configure(&mut self) {
        let setting = |name| self.settings.get(name).map_or("", String::as_str);
        let classes = EventClasses::parse(setting("notify-keyspace-events").as_bytes());
        let block = setting("stream-node-max-entries").parse().unwrap_or(100);
        self.max_memory_bytes = setting("maxmemory").parse().unwrap_or(0);
        for keyspace in self.databases.iter_mut().flatten() {
            keyspace.set_event_classes(classes.unwrap_or_default());
            keyspace.set_stream_block(block);
            keyspace.set_primary(self.is_writable);
            if self.is_led { keyspace.start_tracked_journal() } else { keyspace.end_journal() }
        }
        if !self.is_led {
            self.crossings = Crossings::default();
        }
    }

    /// Takes a piece from the log. Returns the records of its batch once all have arrived.
    pub(crate) fn receive<'a>(
        &mut self,
        index: u64,
        header: Header,
        piece: &'a [u8],
    ) -> Option<Cow<'a, [u8]>> {
        // A snapshot can be ahead of its index, so some entries after that are in the state already.
        // A new cluster may have fewer entries than the one that wrote the snapshot.
        let is_known = index <= self.index && header.cluster == self.last.cluster;
        if is_known {
            return None;
        }

        // The effects were computed on the state after the parent, and fit no other (invariant 1).
        if header.parent != self.last.id {
            return None;
        }

        // A first piece replaces an incomplete batch, whose leader has failed. Any other piece counts
        // only directly after its predecessor.
        let (first, received) = &mut self.partial;
        if header.offset == 0 {
            *first = header;
            *received = Vec::new();
        } else if header.id != first.id || header.offset != received.len() as u64 {
            return None;
        }
        self.index = index;

        if header.offset + (piece.len() as u64) < header.length {
            received.extend(piece);
            return None;
        }

        self.last = header;
        let (_, mut records) = std::mem::take(&mut self.partial);
        // Most batches have one piece, which needs no copy.
        if records.is_empty() {
            return Some(piece.into());
        }
        records.extend(piece);
        Some(records.into())
    }

    /// Applies a record, if it is one that changes the state.
    pub(crate) fn apply(&mut self, record: Record<'_>) -> Result<(), Malformed> {
        match record {
            Record::Effects { database, clock_ms, effects } => {
                assert!(!self.is_led, "a leader undoes its own effects before it applies others");

                // Lifetimes count from the leader's time, so all nodes compute the same deadlines.
                let now = Now { monotonic_ms: clock_ms, unix_ms: 0 };
                self.database(database).apply(effects, now).or(Err(Malformed))?;
            }
            Record::Script { source, is_evaluated: true } => self.scripts.adopt_evaluated(source),
            Record::Script { source, is_evaluated: false } => self.scripts.adopt(source),
            Record::Crossing(crossing) => self.apply_crossing(crossing),
            Record::ForgetScripts => self.scripts.clear(),
            Record::Setting { name, value } => {
                self.settings.insert(name.into(), value.into());
                self.configure();
            }
            Record::Publish { .. } | Record::Response { .. } | Record::Fence { .. } => {}
            Record::Begin(_) | Record::End { .. } => return Err(Malformed),
        }
        Ok(())
    }
}
