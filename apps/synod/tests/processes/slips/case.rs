//! The cases, and how each changes the files of stopped nodes.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::run;

/// The user and group of the nodes. Permissions would not bind root.
pub(super) const USER: u32 = 65534;
/// The name of the whole data directory among its entries.
pub(super) const DIRECTORY: &str = "DIR";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Slip {
    Missing,
    Empty,
    Unreadable,
    ReadOnly,
    /// The entry is that of another node.
    Foreign,
    /// Like `Empty`, and the other nodes start late.
    EmptyAlone,
}

const NAMES: [(Slip, &str); 6] = [
    (Slip::Missing, "missing"),
    (Slip::Empty, "empty"),
    (Slip::Unreadable, "unreadable"),
    (Slip::ReadOnly, "read-only"),
    (Slip::Foreign, "foreign"),
    (Slip::EmptyAlone, "empty-alone"),
];

/// One slip with one entry, on the first `count` nodes. Its name is `ENTRY:SLIP:COUNT`.
#[derive(Clone)]
pub(super) struct Case {
    pub(super) entry: String,
    pub(super) slip: Slip,
    pub(super) count: usize,
}

impl Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, slip) = NAMES.iter().find(|(slip, _)| *slip == self.slip).unwrap();
        write!(formatter, "{}:{slip}:{}", self.entry, self.count)
    }
}

impl Case {
    /// All cases for the cluster whose files are in `home`.
    pub(super) fn all(home: &Path) -> Vec<Self> {
        let mut entries = BTreeSet::from([DIRECTORY.to_owned()]);
        for entry in fs::read_dir(home.join("node1")).unwrap() {
            entries.insert(entry.unwrap().file_name().into_string().unwrap());
        }

        let mut cases = Vec::new();
        for entry in entries {
            for (slip, _) in NAMES {
                cases.extend((1..=3).map(|count| Self { entry: entry.clone(), slip, count }));
            }
        }
        cases
    }

    /// Whether the case changes something, and is no repetition of another.
    pub(super) fn is_distinct(&self, home: &Path) -> bool {
        let contents = |node| fs::read(self.path(home, node)).ok();
        match self.slip {
            Slip::Foreign => contents(1).is_none() || contents(1) != contents(2),
            Slip::EmptyAlone => self.entry == DIRECTORY && self.count < 3,
            Slip::Missing | Slip::Empty | Slip::Unreadable | Slip::ReadOnly => true,
        }
    }

    /// Whether the name starts with the parts of `pattern`, in which `*` stands for any part.
    pub(super) fn matches(&self, pattern: &str) -> bool {
        let name = self.to_string();
        pattern.split(':').zip(name.split(':')).all(|(wanted, part)| ["*", part].contains(&wanted))
    }

    pub(super) fn affected(&self) -> RangeInclusive<usize> {
        1..=self.count
    }

    /// Whether the affected nodes have no trace of their past.
    pub(super) fn leaves_no_trace(&self) -> bool {
        self.entry == DIRECTORY
            && matches!(self.slip, Slip::Missing | Slip::Empty | Slip::EmptyAlone)
    }

    fn path(&self, home: &Path, node: usize) -> PathBuf {
        let dir = home.join(format!("node{node}"));
        if self.entry == DIRECTORY { dir } else { dir.join(&self.entry) }
    }

    /// The node whose entry `node` gets in a foreign slip.
    fn source(&self, node: usize) -> usize {
        node % self.count.max(2) + 1
    }

    pub(super) fn apply(&self, home: &Path) {
        for node in self.affected() {
            let path = self.path(home, node);
            match self.slip {
                Slip::Unreadable => shell(r#"chown 0:0 "$1" && chmod go= "$1""#, &[&path]),
                Slip::ReadOnly => shell(r#"chown -R 0:0 "$1" && chmod -R go=rX "$1""#, &[&path]),
                _ => fs::rename(path, original(home, node)).unwrap(),
            }
        }

        for node in self.affected() {
            let path = self.path(home, node);
            let other = original(home, self.source(node));
            match self.slip {
                Slip::Empty | Slip::EmptyAlone => {
                    let create = if original(home, node).is_dir() { "mkdir" } else { "touch" };
                    let script = format!(r#"umask 77; {create} "$1" && chown {USER}:{USER} "$1""#);
                    shell(&script, &[&path]);
                }
                Slip::Foreign if self.count == 1 => copy(&self.path(home, 2), &path),
                // Folders are swapped as volumes are, so a node that spoils one spoils the original.
                Slip::Foreign if other.is_dir() => fs::rename(other, path).unwrap(),
                Slip::Foreign => copy(&other, &path),
                Slip::Missing | Slip::Unreadable | Slip::ReadOnly => {}
            }
        }
    }

    /// Undoes the slip. Like a mount, the original hides whatever a node has written in its place.
    pub(super) fn undo(&self, home: &Path) {
        if self.slip == Slip::Foreign && !original(home, 1).exists() {
            for node in self.affected() {
                fs::rename(self.path(home, node), original(home, self.source(node))).unwrap();
            }
        }

        for node in self.affected() {
            if matches!(self.slip, Slip::Unreadable | Slip::ReadOnly) {
                hand_over(&home.join(format!("node{node}")));
            } else {
                let path = self.path(home, node);
                shell(r#"rm -rf "$2" && mv "$1" "$2""#, &[&original(home, node), &path]);
            }
        }
    }
}

/// The place of a node's entry during the slip.
fn original(home: &Path, node: usize) -> PathBuf {
    home.join(format!("original{node}"))
}

/// Copies a file or a folder with its owner.
pub(super) fn copy(from: &Path, to: &Path) {
    shell(r#"cp -aT --sparse=always "$1" "$2""#, &[from, to]);
}

/// Gives a folder to the nodes' user.
pub(super) fn hand_over(dir: &Path) {
    shell(&format!(r#"chown -R {USER}:{USER} "$1" && chmod -R go= "$1""#), &[dir]);
}

pub(super) fn shell(script: &str, paths: &[&Path]) {
    let ran = run(Command::new("sh").args(["-c", script, "sh"]).args(paths));
    assert_eq!(ran.code, Some(0), "{script} {paths:?}: {ran:?}");
}
