//! Replays a guest from a stored log, without other replicas, up to any call.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use synod_vm_core::{Entry, Need, Outbound, Outcome, Position, StreamId, Time, World};

use crate::engine::Program;
use crate::error::cannot;
use crate::guest::{FinalState, Guest, Interrupt, Source};
use crate::home::create_private_dir;
use crate::log::{Header, Reader};
use crate::{Error, Image, Result, folders};

pub struct Options {
    /// Stop after this many calls have returned.
    pub until: Option<u64>,
    /// Run this module instead of the one in the log.
    pub module: Option<PathBuf>,
    /// Write the guest's memory and its folders, as they are at the end, into this new directory.
    pub save: Option<PathBuf>,
    /// Called with the data that the guest writes to any stream.
    pub written: fn(StreamId, &[u8]),
}

/// A guest at the end of a replay.
#[derive(Clone, Debug)]
pub struct Moment {
    /// Number of calls that have returned.
    pub calls: u64,
    /// The rolling hash.
    pub hash: u64,
    /// The position in the log up to which the guest program has executed.
    pub position: Position,
    /// The guest's clock readings.
    pub time: Time,
    pub memory_bytes: usize,
    pub memory_hash: u64,
    pub outcome: Option<Outcome>,
    /// Whether the replay reached the point at which the log stopped, although the guest ran on.
    pub is_log_stopped: bool,
}

struct Stored {
    reader: Reader,
    batch: VecDeque<Entry>,
    until: u64,
    is_log_stopped: Arc<AtomicBool>,
    written: fn(StreamId, &[u8]),
}

impl Source for Stored {
    fn serve(&mut self, world: &mut World, _: Need) -> std::result::Result<(), Interrupt> {
        self.returned(world)?;
        if self.batch.is_empty() {
            self.batch = self.reader.batch().map_err(Interrupt::Failed)?.unwrap_or_default().into();
            self.is_log_stopped.store(self.reader.stop.is_some(), Ordering::Relaxed);
        }
        let entry = self.batch.pop_front().ok_or(Interrupt::Break)?;
        world.take_in(&entry).map_err(|divergence| Interrupt::Failed(divergence.into()))
    }

    fn returned(&mut self, world: &mut World) -> std::result::Result<(), Interrupt> {
        for output in world.take_outputs() {
            if let Outbound::Data(stream, data) = output {
                (self.written)(stream, &data);
            }
        }
        if world.calls() >= self.until { Err(Interrupt::Break) } else { Ok(()) }
    }
}

/// Replays a log. Reports each slow step to `busy`.
pub fn run(log: &Path, options: Options, busy: &dyn Fn(&str)) -> Result<Moment> {
    let Options { until, module, save, written } = options;
    let (reader, Header { mut image, snapshot, .. }) = Reader::open(log)?;
    if let Some(dir) = save.as_ref().filter(|dir| dir.exists()) {
        return Err(Error::Usage(format!("{} exists; name a new directory", dir.display())));
    }
    if let Some(module) = module {
        if snapshot.is_some() {
            return Err(Error::Usage(
                "this log begins with a snapshot, which fits no other module".into(),
            ));
        }
        let setup = image.setup.clone();
        image.module =
            Image::new(&module, setup, image.memory_bytes, image.takes_snapshots, busy)?.module;
    }
    let new_guest = if reader.is_format_1 { Guest::of_format_1 } else { Guest::new };
    let guest = new_guest(&image, snapshot.as_ref())?;
    let (until, first) = (until.unwrap_or(u64::MAX), guest.world.calls());
    if until < first {
        return Err(Error::Usage(format!("this log begins with a snapshot after call {first}")));
    }
    let is_log_stopped = Arc::new(AtomicBool::new(false));
    let source = Stored {
        reader,
        batch: VecDeque::new(),
        until,
        is_log_stopped: is_log_stopped.clone(),
        written,
    };
    let thread = guest.spawn(Program::load(&image, busy)?, source, move |state| {
        let FinalState { world, memory, outcome } = state?;
        if let Some(dir) = save {
            write(&dir, &image, world, memory)?;
        }
        Ok(Moment {
            calls: world.calls(),
            hash: world.hash(),
            position: world.position(),
            time: world.time(),
            memory_bytes: memory.len(),
            memory_hash: synod_codec::hash(memory),
            outcome,
            is_log_stopped: is_log_stopped.load(Ordering::Relaxed),
        })
    });
    thread?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn write(dir: &Path, image: &Image, world: &World, memory: &[u8]) -> Result<()> {
    let failed = cannot("write into", dir);
    create_private_dir(dir)
        .and_then(|()| fs::write(dir.join("memory"), memory))
        .map_err(&failed)?;
    let numbers = 1..=image.setup.folders.len();
    let roots: Vec<_> = numbers.map(|number| dir.join(format!("dir-{number}"))).collect();
    roots.iter().try_for_each(fs::create_dir).map_err(&failed)?;
    let changes = world.changes().ok_or_else(folders::too_many_changes)?;
    folders::write(&roots, &changes, &mut folders::Versions::default())
}
