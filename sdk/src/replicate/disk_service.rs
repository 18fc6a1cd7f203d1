//! The trait for a state on disk.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;

use super::Messages;

/// A deterministic state machine that keeps its state on disk, such as a database.
///
/// The node [applies](Self::apply) the commands of a batch, and then [commits](Self::commit) them together
/// with its [`Progress`]. After a crash, it applies again what that progress lacks. Each command so takes
/// effect once.
///
/// An error of `apply`, `commit`, `sync` or `restore` stops the node, and its next start tries again. An
/// invalid command must therefore give a response, and no error. The replicas are not compared.
///
/// The node does not see the state's format. An old command must keep its effect in a new release, and so must
/// not fill a new column. Both `open` and `restore` must rebuild all that `apply` keeps in memory.
pub trait DiskService: Messages + Sized + Send {
    /// The committed state at one moment, which later batches do not change.
    type View: Send + 'static;

    /// Opens the state in `dir`, which is empty at first. All its files belong there.
    /// Each node opens its state at another index, so a migration here may change only the format.
    fn open(dir: &Path) -> io::Result<Self>;

    /// The last committed index, and all rows. Without a commit, it is the default.
    fn progress(&self) -> io::Result<Progress>;

    /// Applies a command as part of the current batch. Every node must reach the same state and response,
    /// although their batches differ.
    fn apply(&mut self, command: Self::Command) -> io::Result<Self::Response>;

    /// Ends the batch, which may have no command. Stores it atomically with the index and the changed rows.
    /// A crash may lose the last batches, but no part of one.
    fn commit(&mut self, progress: &Progress) -> io::Result<()>;

    /// Makes all committed batches durable. The node then cuts them from its log.
    fn sync(&mut self) -> io::Result<()>;

    /// Takes a view between two batches. Commands wait meanwhile, so it must be quick.
    fn view(&mut self) -> io::Result<Self::View>;

    /// Answers a query, on another thread. If it fails, the client asks another node.
    fn read(view: Self::View, query: Self::Query) -> io::Result<Self::Answer>;

    /// The whole state with its progress, in any format, on another thread. Only a backup and a member
    /// that is far behind need this.
    fn snapshot(view: Self::View) -> io::Result<impl Read + 'static>;

    /// Replaces the state with a snapshot, atomically. Read it to its end before you change anything,
    /// because a damaged one fails on the way.
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()>;
}

/// The node's own records, which a [`DiskService`] stores with its state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Progress {
    /// The index of the last log entry in the state.
    pub applied: u64,
    /// Rows of the table by which the node recognises repeated commands. Store them as they are. In a commit,
    /// an empty value deletes its row. The keys are below 2^63.
    pub rows: BTreeMap<u64, Vec<u8>>,
}
