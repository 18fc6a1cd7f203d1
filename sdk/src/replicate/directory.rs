//! The SDK's record in a node's directory, and the checks before a program with other types starts there.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::{fs, io};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::frame;
use synod_consensus::MemberRole;
use synod_engine::{ClusterId, NodeId};
use synod_hosted_logs::stored::StoredLog;
use synod_runtime::{Identity, Lock, survivor, write_durably};

use super::config::GROUP;
use super::connections::Dialler;
use super::description::Description;
use super::encoding::postcard;
use super::machine::{Machine, Program, State};
use super::messages::Encoded;
use super::service::AnyService;
use super::standby::Stage;
use super::wire::cluster_id;
use super::{Config, defaults, snapshot, upgrade};
use crate::peers::invalid;

/// `synod recover` recognises a directory of the SDK by this file.
const FILE: &str = "service-types";
const FRAME_KIND: u8 = 1;
/// Marks a directory that has run with TLS.
const TLS_FILE: &str = "requires-tls";
/// Lets the next start change the state's type within its version.
const TYPE_CHANGE_FILE: &str = "accepts-type-change";
/// The folder of a [`DiskService`](super::DiskService).
pub(super) const STATE_DIR: &str = "state";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// Always 1.
    format: u32,
    pub(super) name: String,
    /// The types of the first program that has recorded any.
    pub(super) first: Description,
    /// The types of the last program that has started.
    pub(super) last: Description,
    /// The [build](Program::build) of that program, or 0 if the next start must check the data again.
    pub(super) build: u64,
    /// The default state of that program.
    pub(super) sample: Option<Bytes>,
    /// The hashes of the types of the programs before it.
    earlier: Vec<u64>,
    /// Absent if release 0.1.5 has written the record, and in a backup.
    #[serde(skip)]
    notes: Option<Notes>,
}

/// The file's second frame.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Notes {
    /// See [`Program::unmarked_version`].
    unmarked_version: u32,
    /// The digest of each program's `Default`, by the hash of its types.
    defaults: BTreeMap<u64, u64>,
}

fn hash(description: &Description) -> u64 {
    synod_codec::hash(&postcard(description))
}

impl Record {
    pub(super) fn new(
        name: &str,
        program: &Program,
        sample: Option<Bytes>,
        digest: Option<u64>,
    ) -> Self {
        let defaults = digest.map(|digest| (hash(&program.own), digest)).into_iter().collect();
        let (first, last) = (program.own.clone(), program.own.clone());
        Self {
            format: 1,
            name: name.into(),
            first,
            last,
            build: program.build,
            sample,
            earlier: Vec::new(),
            notes: Some(Notes { unmarked_version: 0, defaults }),
        }
    }

    pub(super) fn read(dir: &Path) -> io::Result<Option<Self>> {
        let path = dir.join(FILE);
        let failed = |why: String| io::Error::other(format!("{}: {why}", path.display()));
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| failed(error.to_string()))?,
        };
        let mut rest = bytes[..].into();
        let mut next_frame = || frame::read(&mut rest, bytes.len());
        let mut decode = || {
            let mut record: Self = synod_codec::decode(&next_frame().ok()??.payload).ok()?;
            if let Some(frame) = next_frame().ok()? {
                record.notes = Some(synod_codec::decode(&frame.payload).ok()?);
            }
            Some(record)
        };
        let why =
            "it is damaged, or from a later release; copy it from a node with the same program";
        decode().filter(|record| record.format == 1).map(Some).ok_or_else(|| failed(why.into()))
    }

    pub(super) fn write(&self, dir: &Path) -> io::Result<()> {
        let mut bytes = Vec::new();
        frame::write(FRAME_KIND, 0, &mut bytes, |out| synod_codec::encode(self, out));
        if let Some(notes) = &self.notes {
            frame::write(FRAME_KIND, 0, &mut bytes, |out| synod_codec::encode(notes, out));
        }
        write_durably(&dir.join(FILE), &bytes)
    }

    pub(super) fn unmarked_version(&self) -> u32 {
        self.notes.as_ref().map_or(self.last.state_version(), |notes| notes.unmarked_version)
    }

    /// The record once the program of `new` has started.
    pub(super) fn followed_by(&self, new: Self) -> Self {
        let all_notes = self.notes.iter().chain(&new.notes);
        let defaults = all_notes.flat_map(|notes| notes.defaults.clone()).collect();

        // After going back to an earlier version, the next upgrade is marked like any other.
        let unmarked_version = self.unmarked_version().min(new.last.state_version());
        let notes = Some(Notes { unmarked_version, defaults });
        if self.last == new.last {
            return Self { build: new.build, notes, ..self.clone() };
        }
        let mut earlier = self.earlier.clone();
        earlier.retain(|other| *other != hash(&new.last));
        earlier.push(hash(&self.last));
        Self { first: self.first.clone(), earlier, notes, ..new }
    }

    /// Checks that `program` reads all that the last one could have stored, and starts from the same state. The
    /// result then does not depend on whether there is a snapshot, so a test with little data shows what
    /// production will do.
    fn check_successor(
        &self,
        config: &Config,
        program: &Program,
        service: Option<&dyn AnyService>,
    ) -> Result<(), String> {
        // A way back is open as long as nothing new was stored, which only the data shows.
        let own = hash(&program.own);
        if self.earlier.contains(&own) {
            let before = self.notes.as_ref().and_then(|notes| notes.defaults.get(&own).copied());
            return match before.zip(service.and_then(AnyService::digest)) {
                Some((before, now)) if before != now && config.compares_states() => {
                    Err(defaults::DIFFERS.into())
                }
                _ => Ok(()),
            };
        }

        program.own.reads(&self.last)?;
        let Some((service, sample)) = service.zip(self.sample.as_ref()) else { return Ok(()) };
        let types = program.types(None);
        if program.own.state_version() == self.last.state_version() && config.compares_states() {
            let own = service.save().map_err(|error| error.to_string())?;
            return defaults::compare(service, types, &own, sample);
        }
        let migrated = service.load(types, &Encoded::Named(sample.clone()));
        migrated.map(drop).map_err(|error| error.to_string())
    }
}

/// Refuses a start without TLS after one with it, which would open the data to callers without a certificate.
pub(super) fn check_tls(config: &Config) -> io::Result<()> {
    let file = config.dir.join(TLS_FILE);
    if config.tls.is_none() && file.try_exists()? {
        return Err(invalid(format!(
            "the node in {} has run with TLS; set `Config::tls`, or delete {} to serve without it",
            config.dir.display(),
            file.display()
        )));
    }
    Ok(())
}

pub(super) fn record_tls(config: &Config) -> io::Result<()> {
    let file = config.dir.join(TLS_FILE);
    if config.tls.is_some() && !file.try_exists()? {
        write_durably(&file, b"While this file exists, the node does not start without TLS.\n")?;
    }
    Ok(())
}

/// The identity and the record of a directory, if it belongs to the group of `config`.
pub(super) fn inspect(config: &Config) -> io::Result<Option<(Identity, Option<Record>)>> {
    let Some(identity) = Identity::stored(&config.dir).map_err(io::Error::other)? else {
        return Ok(None);
    };
    let record = Record::read(&config.dir)?;

    // A recovery or a restore gives a group another id than that of its name.
    let is_named = |id: ClusterId| id == cluster_id(&config.name);
    let belongs = match &record {
        Some(record) => record.name == config.name,
        None => {
            is_named(identity.cluster) || survivor::first_cluster(&config.dir).is_some_and(is_named)
        }
    };
    if !belongs {
        let dir = config.dir.display();
        return Err(io::Error::other(format!(
            "{dir} belongs to another group than {:?}",
            config.name
        )));
    }
    Ok(Some((identity, record)))
}

fn unreadable(config: &Config, why: impl Display) -> io::Error {
    invalid(format!(
        "this program cannot read the data in {}: {why}; the program that wrote the data still starts",
        config.dir.display()
    ))
}

/// Refuses a program whose types cannot follow those of the last one. `service` is absent for a state on disk.
pub(super) fn check_types(
    config: &Config,
    record: &Record,
    program: &Program,
    service: Option<&dyn AnyService>,
) -> io::Result<()> {
    record.check_successor(config, program, service).map_err(|why| unreadable(config, why))?;
    if config.dir.join(TYPE_CHANGE_FILE).try_exists()? {
        return Ok(());
    }
    program.own.keeps_state_type(&record.last).map_err(|why| unreadable(config, why))
}

/// Lets the next start have another type for the same version of the state, if that type reads the data.
pub(super) fn accept_type_change(dir: &Path) -> io::Result<()> {
    write_durably(&dir.join(TYPE_CHANGE_FILE), b"The next start may change the state's type.\n")
}

pub(super) fn end_type_change(dir: &Path) -> io::Result<()> {
    match fs::remove_file(dir.join(TYPE_CHANGE_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Refuses a new program that would fail at the directory's data, or that could never get a state.
/// `record` is absent after an earlier release. Returns whether a new program starts on standby.
pub(super) fn check_data(
    config: &Config,
    dialler: &Dialler,
    lock: &Lock,
    record: Option<&Record>,
    empty: &Machine,
) -> io::Result<bool> {
    if record.is_some_and(|record| record.build == empty.program.build) {
        return Ok(false);
    }
    let logs =
        StoredLog::read_all(lock, config.log.engine).map_err(|why| unreadable(config, why))?;
    let Some(log) = logs.get(&GROUP) else { return Ok(false) };
    let stage = decode_data(log, empty).map_err(|why| unreadable(config, why))?;

    if stage == Stage::Incomplete && !may_get_state(config, dialler, log)? {
        let why = format!(
            "it has a new `state_version`, and no node has a snapshot with all earlier commands; {}",
            upgrade::ADVICE
        );
        return Err(unreadable(config, why));
    }
    Ok(stage != Stage::Serving)
}

/// Decodes the snapshot and the commands after it, and applies none. Returns the stage after them.
fn decode_data(log: &StoredLog, empty: &Machine) -> Result<Stage, String> {
    let (restored, applied) = match &empty.state {
        State::Memory(_) => (log.restore(empty)?, None),
        State::Disk(disk) => (None, Some(disk.applied())),
    };
    let mut machine = restored.unwrap_or_else(|| empty.clone());

    // The result is dropped. A migration that fails is better found now than at the last node.
    if machine.stage() == Stage::Complete {
        snapshot::migrated(machine.clone()).map_err(|error| error.to_string())?;
    }
    for (index, entry) in log.commands().filter(|(index, _)| Some(*index) > applied) {
        machine.check(index, entry).map_err(|error| format!("entry {index}: {error}"))?;
    }
    Ok(machine.stage())
}

/// Whether another voter has the whole state, or may have it because it does not answer.
fn may_get_state(config: &Config, dialler: &Dialler, log: &StoredLog) -> io::Result<bool> {
    let voters = log.members.iter().filter(|member| member.seat != MemberRole::Learner);
    let others: Vec<NodeId> =
        voters.map(|member| member.node).filter(|node| *node != config.id).collect();
    let links = dialler.open_others_blocking(&config.addresses(), config.id)?;
    let lacks_state = |node: &NodeId| {
        links.iter().any(|link| link.welcome.node == *node && link.facts.stage == Stage::Incomplete)
    };
    Ok(!others.iter().all(lacks_state))
}
