//! Connects each log to the runtime.
//!
//! These functions are not generic, so the logs and their codecs are compiled for servers in this
//! crate alone. A crate that passes a log's type to the runtime compiles that log once more.
//! This crate determines the speed of consensus, so a release must optimise it fully.

pub mod stored;

use std::sync::Arc;

use synod_consensus::{Membership, Snapshot};
use synod_engines::settings::LogSettings;
use synod_engines::{EngineName, Restorable, Sound, Wired, with_engine};
use synod_log::Part;
use synod_runtime::restore::{Restored, restore};
use synod_runtime::{NodeConfig, SoundLog, StartError};

mod history;
mod merge;
mod recovery;

pub use merge::{AfterLoss, Merge, Merged};
pub use recovery::{Choice, LogEnd, Recovery};

/// Creates the log of a node with this part in its group, for
/// [`AnySeed::on_log`](synod_runtime::AnySeed::on_log).
pub fn create_log(engine: EngineName, part: Part, settings: &LogSettings) -> SoundLog {
    with_engine!(engine, Log => SoundLog::new::<Log>(Log::config(part, settings, Sound)))
}

/// Creates the directory of one of the `founders`, whose groups start with restored states.
/// Errors: as [`restore`].
pub fn restore_founder(
    engine: EngineName,
    config: &NodeConfig,
    founders: &Arc<Membership>,
    groups: &[Restored<'_>],
) -> Result<(), StartError> {
    with_engine!(engine, Log => restore(config, engine.name(), groups, |state, blob| {
        let snapshot = Snapshot { index: state.index, epoch: state.epoch, blob };
        Log::restored(founders.clone(), snapshot)
    }))
}
