//! The times at which a log was written. They are kept beside it, in `pids/`, so that the log has
//! only the program's bytes.
//!
//! A stamp is an offset in the log and a time in milliseconds since 1970, eight bytes each. It holds
//! for all output up to the next stamp. The file of stamps is rotated together with its log.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use synod_tasks_client::link::Stamp;

const STAMP_BYTES: u64 = 16;

/// The paths of the stamps of one log.
pub(super) struct Times {
    current: PathBuf,
    rotated: PathBuf,
}

impl Times {
    /// The stamps of the log `name`, beside the container's `record`.
    pub(super) fn new(record: &Path, name: &str) -> Self {
        Self {
            current: record.with_extension(format!("{name}-times")),
            rotated: record.with_extension(format!("{name}-times-1")),
        }
    }

    pub(super) fn add(&self, Stamp { offset, at_ms }: Stamp) -> io::Result<()> {
        let mut file = File::options().create(true).append(true).open(&self.current)?;
        file.write_all([offset.to_le_bytes(), at_ms.to_le_bytes()].as_flattened())
    }

    pub(super) fn size_bytes(&self) -> u64 {
        fs::metadata(&self.current).map_or(0, |metadata| metadata.len())
    }

    pub(super) fn rotate(&self) {
        // The file is missing if the disk has been full since the last rotation.
        fs::rename(&self.current, &self.rotated).ok();
    }

    pub(super) fn remove(&self) {
        fs::remove_file(&self.current).ok();
        fs::remove_file(&self.rotated).ok();
    }

    /// Opens the stamps that exist now.
    pub(super) fn open(&self) -> Stamps {
        let open = |path| {
            let file = File::open(path).ok()?;
            Some((file.metadata().ok()?.len() / STAMP_BYTES, file))
        };
        Stamps([&self.rotated, &self.current].into_iter().filter_map(open).collect())
    }
}

/// The files of stamps, oldest first, each with its number of stamps.
pub(super) struct Stamps(Vec<(u64, File)>);

impl Stamps {
    pub(super) fn get(&self, mut index: u64) -> Option<Stamp> {
        for (count, file) in &self.0 {
            if index < *count {
                let mut words = [[0; 8]; 2];
                file.read_exact_at(words.as_flattened_mut(), index * STAMP_BYTES).ok()?;
                let [offset, at_ms] = words.map(u64::from_le_bytes);
                return Some(Stamp { offset, at_ms });
            }
            index -= count;
        }
        None
    }

    /// The index of the first stamp for which `is_before` is false. A binary search, because a
    /// log may have millions.
    pub(super) fn partition_point(&self, is_before: impl Fn(Stamp) -> bool) -> u64 {
        let mut range = 0..self.0.iter().map(|(count, _)| count).sum::<u64>();
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            match self.get(middle).is_some_and(&is_before) {
                true => range.start = middle + 1,
                false => range.end = middle,
            }
        }
        range.start
    }
}
