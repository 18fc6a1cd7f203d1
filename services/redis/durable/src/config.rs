//! The settings of a server, and the state of its node's resources.

use synod_engine::{NodeId, Without};
use synod_redis_keyspace::Reply;
use synod_redis_keyspace::command::Command;

/// Decides whether a script may run a command with the [rights](crate::Request::rights) of its client.
pub type Check = fn(&[u8], &Command, &[&[u8]]) -> Result<(), String>;

/// Calls a command that writes nothing, with its reply.
pub(crate) type RunRead = fn(&mut Reply<'_>, &mut dyn FnMut(&mut Reply<'_>));

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    pub node: NodeId,
    pub cluster: u64,
    /// The secret key of the hash tables.
    pub hash_seed: [u64; 4],
    /// The source of ids. It must differ at each start of each node.
    pub seed: u64,
    /// The size of a batch's pieces. The default is a quarter of the log's limit on an entry.
    pub piece_bytes: usize,
    /// The size of the largest reply. Large replies wait while unsent ones take a quarter of it.
    pub max_reply_bytes: usize,
    /// The check of permissions within scripts. The default allows nothing to a limited client.
    pub check: Check,
    /// Lets a driver catch the panic of a read.
    pub run_read: RunRead,
    /// The rules that a simulation has disabled.
    pub rules: Without,
}

impl Config {
    /// The defaults.
    pub fn new(node: NodeId, seed: u64) -> Self {
        let check = |_: &[u8], _: &Command, _: &[&[u8]]| {
            Err("NOPERM this node cannot check permissions".into())
        };
        Self {
            node,
            cluster: 0,
            hash_seed: [0; 4],
            seed,
            piece_bytes: 512 << 10,
            max_reply_bytes: 256 << 20,
            check,
            run_read: |reply, read| read(reply),
            rules: Without::default(),
        }
    }
}

/// The shortages of a node, as its driver reports them. Only the leader acts on them.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Pressure {
    /// Whether the log has only the disk's reserve left. Writes that add data are then refused.
    pub is_disk_low: bool,
    /// Whether the allowance of the keys follows from the disk's room for snapshots.
    pub is_limited_by_disk: bool,
    /// The size of the messages that the links have not sent yet.
    pub unsent_bytes: usize,
}
