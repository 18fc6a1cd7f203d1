//! Reads the states of a stopped node, without changing its directory.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;
use std::sync::Arc;

use synod_consensus::{Batch, Epoch, Event, Index, Membership, Payload, Snapshot};
use synod_engine::{Context, Effect, GroupId, Input, Instant, NodeId, Random};
use synod_engines::settings::LogSettings;
use synod_engines::{EngineName, Sound, Wired, with_engine};
use synod_log::Part;
use synod_runtime::restore::stored_records;
use synod_runtime::{Frozen, HostedLog, HostedState, Lock, read_snapshot};

/// One group's snapshot, and all entries that follow it.
pub struct StoredLog {
    /// The group's members, as the node last knew them.
    pub members: Arc<Membership>,
    /// The directory of snapshots.
    blobs: PathBuf,
    snapshot: Option<Snapshot>,
    batches: Vec<Batch>,
}

impl StoredLog {
    /// Reads the groups of `node` that run on `engine`, have members, and are not switched off.
    ///
    /// # Errors
    /// A message for the operator, if the log is unreadable or damaged.
    pub fn read_all(
        lock: &Lock,
        node: NodeId,
        engine: EngineName,
    ) -> Result<BTreeMap<GroupId, Self>, String> {
        let kinds = lock.groups().map_err(|error| error.to_string())?;
        let mut groups = stored_records(lock).map_err(|error| error.to_string())?;
        // The first release did not name its only group.
        groups.retain(|group, _| {
            kinds.get(group).is_none_or(|kind| kind.is_on && kind.log == engine.name())
        });

        let mut logs = BTreeMap::new();
        for (group, records) in groups {
            // The membership must come from the records alone.
            let part = Part { node, initial_voters: None, incarnation: None };
            let settings = LogSettings::default();
            let blobs = lock.dir().join("blobs");
            let log = with_engine!(engine, Log => {
                Self::read::<Log>(Log::config(part, &settings, Sound), records, blobs)
            });
            logs.insert(group, log.map_err(|why| format!("{group}: {why}"))?);
        }
        logs.retain(|_, log| !log.members.is_empty());
        Ok(logs)
    }

    fn read<L: HostedLog>(
        config: L::Config,
        records: Vec<Vec<u8>>,
        blobs: PathBuf,
    ) -> Result<Self, String> {
        let mut engine = L::new(config);
        for record in records {
            let record = synod_codec::decode(&record).map_err(|error| error.to_string())?;
            engine.replay(record).map_err(|error| error.to_string())?;
        }

        // Any entry may have been acknowledged before this node learned of its commit. All count
        // as committed, so that the engine delivers them when it starts.
        let last = engine.status().last;
        engine.recall(last);
        let mut random = Random::new(0);
        let mut effects = Vec::new();
        engine.step(&mut Context::new(Instant::START, &mut random, &mut effects), Input::Start);

        let members = engine.status().members;
        let mut log = Self { members, blobs, snapshot: None, batches: Vec::new() };
        for effect in effects {
            match effect {
                Effect::Emit { event: Event::Install(snapshot), .. } => {
                    log.snapshot = Some(snapshot);
                }
                Effect::Emit { event: Event::Committed { batch, .. }, .. } => {
                    log.batches.push(batch);
                }
                // The node stays stopped, so nothing is written or sent.
                _ => {}
            }
        }
        Ok(log)
    }

    /// Computes the state after the last entry.
    ///
    /// # Errors
    /// A message for the operator, if the snapshot is unreadable or damaged.
    pub fn replay<S: HostedState + Default>(&self) -> Result<Frozen, String> {
        let mut state = S::default();
        let mut applied = Index::ZERO;
        let mut epoch = Epoch(0);
        if let Some(snapshot) = self.snapshot {
            let path = self.blobs.join(format!("{:016x}", snapshot.blob.id));
            let file = File::open(&path).map_err(|error| error.to_string());
            let read =
                file.and_then(|file| read_snapshot(&state, BufReader::new(file), snapshot.blob));
            state = read.map_err(|why| format!("snapshot {}: {why}", path.display()))?;
            applied = snapshot.index;
            epoch = snapshot.epoch;
        }

        for batch in &self.batches {
            assert_eq!(batch.first(), applied.next(), "committed entries come without a gap");
            for (index, payload) in batch.iter() {
                if let Payload::Command(command) = payload {
                    state.apply(index, command);
                }
            }
            state.settle();
            applied = batch.last();
            epoch = epoch.max(batch.epoch());
        }
        Ok(Frozen::of(&state, applied, epoch))
    }
}
