//! The names of the files in a job's output folder.

use serde::{Deserialize, Serialize};

use crate::Spec;

/// The settings that decide which files an output folder has.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PartOptions {
    /// Whether the files are `part-00000` and `_SUCCESS`, instead of `mr-out-0`.
    pub(super) has_hadoop_names: bool,
    /// The extension of compressed files, with its dot.
    pub(super) extension: String,
    /// Whether a task without output leaves no file.
    pub(super) is_lazy: bool,
}

impl Spec {
    /// The name of the output file of task `number`, which wrote `bytes` bytes. `None` if the task
    /// leaves no file.
    #[must_use]
    pub fn part_name(&self, number: u32, bytes: u64) -> Option<String> {
        let PartOptions { has_hadoop_names, extension, is_lazy } = &self.parts;
        (bytes > 0 || !is_lazy).then(|| match has_hadoop_names {
            true => format!("part-{number:05}{extension}"),
            false if self.pads_names => format!("mr-out-{number:05}{extension}"),
            false => format!("mr-out-{number}{extension}"),
        })
    }

    /// Whether the names would list out of order, and several outputs make one valid file.
    pub(crate) fn may_join_parts(&self) -> bool {
        let is_padded = self.pads_names || self.parts.has_hadoop_names;
        !is_padded && (self.parts.extension.is_empty() || self.has_joinable_compression())
    }

    /// Whether the outputs are compressed in a format that allows several streams in one file.
    pub(crate) fn has_joinable_compression(&self) -> bool {
        matches!(self.parts.extension.as_str(), ".gz" | ".bz2")
    }

    /// The name of the empty file that marks the output folder as complete, if the job has one.
    #[must_use]
    pub fn success_marker(&self) -> Option<&'static str> {
        self.parts.has_hadoop_names.then_some("_SUCCESS")
    }
}
