//! The SDK's record in a node's directory, and the checks before a program with other types starts there.

use std::fmt::Display;
use std::path::Path;
use std::{fs, io};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::frame;
use synod_engine::ClusterId;
use synod_hosted_logs::stored::StoredLog;
use synod_runtime::{Identity, Lock, survivor, write_durably};

use super::Config;
use super::config::GROUP;
use super::description::Description;
use super::encoding::postcard;
use super::machine::{Machine, Program, State};
use super::messages::Encoded;
use super::service::AnyService;
use super::wire::{cluster_id, framed};
use crate::peers::invalid;

/// `synod recover` recognises a directory of the SDK by this file.
const FILE: &str = "service-types";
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
    /// The [build](Program::build) of that program.
    build: u64,
    /// The default state of that program.
    sample: Option<Bytes>,
    /// The hashes of the types of the programs before it.
    earlier: Vec<u64>,
}

fn hash(description: &Description) -> u64 {
    synod_codec::hash(&postcard(description))
}

impl Record {
    pub(super) fn new(name: &str, program: &Program, sample: Option<Bytes>) -> Self {
        let (first, last) = (program.own.clone(), program.own.clone());
        Self {
            format: 1,
            name: name.into(),
            first,
            last,
            build: program.build,
            sample,
            earlier: Vec::new(),
        }
    }

    pub(super) fn read(dir: &Path) -> io::Result<Option<Self>> {
        let path = dir.join(FILE);
        let failed = |why: String| io::Error::other(format!("{}: {why}", path.display()));
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| failed(error.to_string()))?,
        };
        let frame = frame::read(&mut bytes[..].into(), bytes.len()).ok().flatten();
        let record = frame.and_then(|frame| synod_codec::decode::<Self>(&frame.payload).ok());
        let why =
            "it is damaged, or from a later release; copy it from a node with the same program";
        record.filter(|record| record.format == 1).map(Some).ok_or_else(|| failed(why.into()))
    }

    pub(super) fn write(&self, dir: &Path) -> io::Result<()> {
        write_durably(&dir.join(FILE), &framed(self))
    }

    /// The record once the program of `new` has started.
    pub(super) fn followed_by(&self, new: Self) -> Self {
        if self.last == new.last {
            return Self { build: new.build, ..self.clone() };
        }
        let mut earlier = self.earlier.clone();
        earlier.retain(|other| *other != hash(&new.last));
        earlier.push(hash(&self.last));
        Self { first: self.first.clone(), earlier, ..new }
    }

    /// Checks that `program` reads all that the last one could have stored. The result then does not depend on
    /// whether there is a snapshot, so a test with little data shows what production will do.
    fn check_successor(
        &self,
        program: &Program,
        service: Option<&dyn AnyService>,
    ) -> Result<(), String> {
        // A way back is open as long as nothing new was stored, which only the data shows.
        if self.earlier.contains(&hash(&program.own)) {
            return Ok(());
        }
        program.own.reads(&self.last)?;
        let Some((service, sample)) = service.zip(self.sample.clone()) else { return Ok(()) };
        service
            .load(program.types(None), &Encoded::Named(sample))
            .map(drop)
            .map_err(|error| error.to_string())
    }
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
    record.check_successor(program, service).map_err(|why| unreadable(config, why))
}

/// Refuses a new program that would fail at the directory's data. `record` is absent after an earlier release.
pub(super) fn check_data(
    config: &Config,
    lock: &Lock,
    record: Option<&Record>,
    empty: &Machine,
) -> io::Result<()> {
    match record.is_some_and(|record| record.build == empty.program.build) {
        true => Ok(()),
        false => decode_data(config, lock, empty).map_err(|why| unreadable(config, why)),
    }
}

/// Decodes the snapshot and the commands after it, and applies none.
fn decode_data(config: &Config, lock: &Lock, empty: &Machine) -> Result<(), String> {
    let logs = StoredLog::read_all(lock, config.log.engine)?;
    let Some(log) = logs.get(&GROUP) else { return Ok(()) };
    let (restored, applied) = match &empty.state {
        State::Memory(_) => (log.restore(empty)?, None),
        State::Disk(disk) => (None, Some(disk.applied())),
    };
    let mut machine = restored.unwrap_or_else(|| empty.clone());
    let mut unapplied = log.commands().filter(|(index, _)| Some(*index) > applied);
    unapplied.try_for_each(|(index, entry)| {
        machine.check(entry).map_err(|error| format!("entry {index}: {error}"))
    })
}
