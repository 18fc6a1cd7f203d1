//! Opens an existing log, or creates a new one.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use crate::chain::SoundChain;
use crate::copy::Copier;
use crate::disk::{Directory, Disk};
use crate::error::OpenError;
use crate::horizon::{Horizon, HorizonWatch};
use crate::log::Log;
use crate::options::Options;
use crate::read_ahead::ReadAhead;
use crate::recovery::{Cut, Findings, examine};
use crate::replay::Entry;
use crate::segment::{Pool, Segment, Shared, UNFINISHED, name};
use crate::supply::{Preparation, Supply};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recovered {
    /// Every live record: by group, in order. All are durable.
    pub entries: Vec<Entry>,
    /// The position at which a torn tail was cut off, if any. A crash explains this, but the node
    /// should log it.
    pub cut: Option<Cut>,
}

impl Log {
    /// Opens the log in the directory `path`, or makes one there.
    ///
    /// When this returns, everything in [`Recovered`] is durable.
    ///
    /// # Errors
    /// [`OpenError`]; no durable record was lost.
    pub fn open(path: &Path, options: Options) -> Result<(Self, Recovered), OpenError> {
        let disk = Directory::open(path).map_err(|error| OpenError::Io {
            doing: "open",
            file: path.to_owned(),
            error,
        })?;
        Self::open_on(Arc::new(disk), options, Preparation::Background)
    }

    /// Validates the log in the directory `path` as a start would, without changing it. Returns
    /// `None` if there is no log. A torn tail is reported but not cut.
    ///
    /// # Errors
    /// [`OpenError`], as [`open`](Self::open).
    pub fn examine(path: &Path) -> Result<Option<Recovered>, OpenError> {
        Self::examine_up_to(path, Horizon::default())
    }

    /// Like [`examine`](Self::examine). A log that ends before `horizon` is damaged.
    ///
    /// # Errors
    /// [`OpenError`], as [`open`](Self::open).
    pub fn examine_up_to(path: &Path, horizon: Horizon) -> Result<Option<Recovered>, OpenError> {
        let disk = match Directory::existing(path) {
            Ok(disk) => disk,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(OpenError::Io { doing: "open", file: path.to_owned(), error });
            }
        };

        let found = examine(&disk)?;
        found.iter().try_for_each(|found| horizon.check(found, &disk))?;
        Ok(found.map(|found| {
            let cut = found.cut(&disk);
            let (entries, _) = found.chain.replay.finish();
            Recovered { entries, cut }
        }))
    }

    /// Opens the log on a disk that the caller provides.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn open_on(
        disk: Arc<dyn Disk>,
        options: Options,
        preparation: Preparation,
    ) -> Result<(Self, Recovered), OpenError> {
        Self::open_up_to(disk, options, preparation, Horizon::default())
    }

    /// Like [`open_on`](Self::open_on). A log that ends before `horizon` is damaged.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn open_up_to(
        disk: Arc<dyn Disk>,
        options: Options,
        preparation: Preparation,
        horizon: Horizon,
    ) -> Result<(Self, Recovered), OpenError> {
        options.check().map_err(|why| OpenError::Options(why.to_string()))?;
        let io = |doing| {
            let file = disk.path().to_owned();
            move |error| OpenError::Io { doing, file, error }
        };
        let shared = Arc::new(Shared::default());
        let mut pool = Pool {
            disk: Arc::clone(&disk),
            log: 0,
            options: options.clone(),
            spares: VecDeque::new(),
            shared: Arc::clone(&shared),
        };

        // Nothing is written until the whole log is validated, so a refused log stays as it was.
        let mut found = match examine(&*disk)? {
            Some(found) => {
                horizon.check(&found, &*disk)?;
                found.settle(&*disk)?;
                found
            }
            None => first_segment(&mut pool).map_err(io("make a segment in"))?,
        };
        pool.log = found.log;

        shared.allocated_bytes.store(found.allocated_bytes(), Ordering::Relaxed);
        for (sequence, size_bytes) in &found.unneeded {
            pool.retire(*sequence, *size_bytes).map_err(io("remove a segment from"))?;
        }
        remove_if_resized(&mut found.ready, &options, &*disk, &shared)
            .map_err(io("remove a segment from"))?;

        let cut = found.cut(&*disk);
        let corrected = found.corrected(&*disk);
        let next = found.current.sequence + 1 + found.ready.len() as u64;
        let mut supply = Supply::new(pool, found.ready, next, preparation)
            .map_err(io("start the thread that makes segments in"))?;
        supply.replenish().map_err(io("make a segment in"))?;
        let read_ahead = ReadAhead::new(Arc::clone(&disk), found.log, preparation)
            .map_err(io("start the thread that reads segments in"))?;

        let SoundChain { end, number, previous, floor, replay, .. } = found.chain;
        let (entries, ledger) = replay.finish();
        let log = Self {
            disk,
            log: found.log,
            options,
            supply,
            ledger: Arc::new(Mutex::new(ledger)),
            copier: Copier::default(),
            read_ahead,
            older: found.older,
            current: found.current.into_current(),
            offset: end.offset,
            number,
            previous,
            // `settle` has synced every batch that was found.
            proven: number - 1,
            floor,
            written_floor: floor,
            synced_floor: floor,
            poisoned: false,
            ends_empty: false,
            spared: usize::MAX,
            trims_spares: false,
            corrected,
            horizon: HorizonWatch::new(found.log, horizon),
        };
        Ok((log, Recovered { entries, cut }))
    }
}

/// Removes the prepared segments if they have another size, which current records may not fit.
fn remove_if_resized(
    ready: &mut VecDeque<Segment>,
    options: &Options,
    disk: &dyn Disk,
    shared: &Shared,
) -> io::Result<()> {
    if ready.iter().all(|segment| segment.size_bytes == options.segment_bytes) {
        return Ok(());
    }

    // The newest is removed first, so that an interruption leaves no gap in the sequence.
    for segment in ready.drain(..).rev() {
        disk.remove(&name(segment.sequence))?;
        shared.allocated_bytes.fetch_sub(segment.size_bytes, Ordering::Relaxed);
    }
    Ok(())
}

fn first_segment(pool: &mut Pool) -> io::Result<Findings> {
    // An earlier attempt may have crashed, and its file takes space that this one needs.
    if pool.disk.list()?.iter().any(|name| name == UNFINISHED) {
        pool.disk.remove(UNFINISHED)?;
    }

    pool.log = synod_io::random::u64();
    let current = pool.prepare(1)?;
    Ok(Findings::of_a_new_log(pool.log, current))
}
