//! A job that runs on any machine: its [`Bundle`], and single attempts of its tasks.
//!
//! ```text
//!  submitter   Spec ─▶ Bundle::plan ─▶ Bundle::write ─▶ one file
//!  worker      file ─▶ Unpacked::unpack ─▶ map ─▶ one file with a segment for each reduce task
//!                                          reduce ◀─ its segment of every map, by map number
//! ```
//!
//! Attempts run the same code as in a local job, so their output has the same bytes. The caller
//! schedules the attempts, moves the segments and publishes the result.

mod attempt;
mod bundle;
mod shipment;

pub(crate) use attempt::WORK_FOLDER;
pub use attempt::{AttemptOptions, Finished, Segment, Unpacked};
pub use bundle::Bundle;
pub(crate) use shipment::words as possible_file_names;
pub use synod_mapreduce_core::{Attempt, Counters, Failure, Output, Phase, Task};
