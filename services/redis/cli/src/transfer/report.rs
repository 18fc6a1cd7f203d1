//! The names of the gaps, and the results of the copy and the comparison.
//!
//! Unlike the other imports, this one reports the database and the reason for each key.

use std::collections::BTreeMap;
use std::fmt;

use clap::ValueEnum;
use serde_json::{Value, json};
use synod_cli::exit::Result;
use synod_cli::moving::{self, Findings, MoveArgs};
use synod_cli::output::{bytes_as_json, counted};

/// The number of keys that are named for each kind of finding.
const NAMED_KEYS: u64 = 20;
const SHOWN_BYTES: usize = 200;

/// A way in which the target differs from what the source's clients rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Gap {
    Commands,
    AdminCommands,
    Functions,
    Scripts,
    Cluster,
    Slots,
    KeyspaceEvents,
    Eviction,
    Persistence,
    Password,
    Users,
    Tls,
    Connections,
    Memory,
    Databases,
    KeyTypes,
    KeySizes,
    FieldLifetimes,
    EmptySource,
}

impl fmt::Display for Gap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.to_possible_value().expect("no gap is hidden").get_name())
    }
}

impl Gap {
    /// Checks that `--accept` has only the names of gaps.
    pub(super) fn validate(options: &MoveArgs) -> Result<()> {
        let names = Vec::from_iter(Self::value_variants().iter().map(Self::to_string));
        options.validate(&Vec::from_iter(names.iter().map(String::as_str)))
    }

    /// Whether the gap breaks clients, or opens or loses data.
    pub(super) fn needs_consent(self) -> bool {
        !matches!(self, Self::AdminCommands | Self::Scripts | Self::Persistence)
    }
}

/// A reason to name a key in the output.
#[derive(Clone, Copy)]
pub(super) enum Finding {
    Refused,
    LeftOut,
    Deleted,
    Different,
    Extra,
}

/// A key as messages show it.
pub(super) fn shown(database: u64, key: &[u8]) -> String {
    let cut = if key.len() > SHOWN_BYTES { "..." } else { "" };
    format!("\"{}{cut}\" in database {database}", key[..key.len().min(SHOWN_BYTES)].escape_ascii())
}

#[derive(Default)]
pub(super) struct Report {
    is_json: bool,
    pub copied: u64,
    pub copied_bytes: u64,
    pub equal: u64,
    pub has_source_changed: bool,
    /// The databases that have keys on both sides, if that needs `--replace` and the flag is missing.
    pub needs_replace: Vec<u64>,
    /// The number of keys that `--delete-extra` would delete, by database.
    pub would_delete: BTreeMap<u64, u64>,
    counts: [u64; 5],
    named: Vec<Value>,
}

impl Report {
    pub(super) fn new(is_json: bool) -> Self {
        Self { is_json, ..Self::default() }
    }

    pub(super) fn line(&self, line: impl fmt::Display) {
        moving::report(self.is_json, line);
    }

    pub(super) fn count(&self, finding: Finding) -> u64 {
        self.counts[finding as usize]
    }

    pub(super) fn note_key(&mut self, finding: Finding, database: u64, key: &[u8], why: &str) {
        self.counts[finding as usize] += 1;
        if self.count(finding) > NAMED_KEYS {
            return;
        }
        let (step, label) = match finding {
            Finding::Refused => ("copy", "not copied"),
            Finding::LeftOut => ("compare", "left out"),
            Finding::Deleted => ("copy", "deleted"),
            Finding::Different => ("compare", "differs"),
            Finding::Extra => ("compare", "extra"),
        };
        self.line(format_args!("{step}: {label}: {}: {why}", shown(database, key)));
        self.named.push(json!({ "finding": label, "database": database, "key": bytes_as_json(key), "why": why }));
    }

    pub(super) fn sum_up_copy(&self) {
        self.line(format_args!(
            "copy: copied {}, {}; {} not copied, {} deleted",
            counted(self.copied, "key"),
            synod_io::size::format(self.copied_bytes),
            self.count(Finding::Refused),
            self.count(Finding::Deleted),
        ));
    }

    pub(super) fn sum_up_comparison(&self) {
        self.line(format_args!(
            "compare: {} equal, {} different, {} left out, {} only in the target",
            counted(self.equal, "key"),
            self.count(Finding::Different),
            self.count(Finding::LeftOut),
            counted(self.count(Finding::Extra), "key"),
        ));
    }

    pub(super) fn as_json(&self, findings: &Findings<'_>) -> Value {
        json!({
            "gaps": findings.gaps,
            "not_checked": findings.not_checked,
            "needs_replace": self.needs_replace,
            "would_delete": self.would_delete,
            "keys": self.copied,
            "bytes": self.copied_bytes,
            "refused": self.count(Finding::Refused),
            "deleted": self.count(Finding::Deleted),
            "equal": self.equal,
            "different": self.count(Finding::Different),
            "left_out": self.count(Finding::LeftOut),
            "extra": self.count(Finding::Extra),
            "named": self.named,
            "source_changed": self.has_source_changed,
        })
    }
}
