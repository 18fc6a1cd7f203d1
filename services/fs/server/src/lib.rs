//! The file system's servers. A member runs a `FileServer`: a chunk server, and the interface to its
//! copy of the master. A [`StorageNode`] runs the same chunk server for each of its disks.
//!
//! `synod-fs-core` and `synod-fs-namespace` make the decisions. This crate adds files,
//! sockets and time. Bulk data never passes through the log or its connections.
//!
//! | module | job |
//! |---|---|
//! | `config` | the file `fs.toml` |
//! | `server`, `connection` | start and stop; the dispatch of requests |
//! | `master`, `startup` | commands and queries to this node's copy of the master; the steps before it serves |
//! | `permit`, `inquiry` | permission checks, for a member's callers and for those of storage nodes |
//! | `quota`, `pressure` | the limits that are checked before the log; writes on full disks |
//! | `new_buckets`, `drafts` | closes new buckets to other users; deletes the drafts of dead writers |
//! | `storage` | storage nodes |
//! | `indirect`, `packer` | reads of logged and composite chunks; the leader's packing of small files |
//! | `salvage` | finds the lost bytes of chunks that have no intact copy |
//! | `push`, `buffer` | forwards data along a chain; the memory for it |
//! | `rounds` | the primary's rounds, and a replica's part in them |
//! | `store`, `directory`, `owner`, `founding`, `space` | locks; chunk files; their ownership; the disk reserve |
//! | `journal`, `yielding` | one sync for many small new chunks; its pauses in favour of the log |
//! | `heartbeat`, `background`, `audit` | reports to the leader; the scrub; garbage collection and adoption |
//! | `unaccounted` | reports and releases the chunks that the master has no record of |
//! | `pace` | slows the periodic tasks down on an idle cluster |
//! | `lifecycle`, `scan`, `stalls`, `damage` | answers to operator commands |
//! | `backup` | saves the files through a client, and restores them |

mod audit;
mod background;
mod backup;
mod buffer;
mod config;
mod connection;
mod console;
mod damage;
mod directory;
mod drafts;
mod founding;
mod heartbeat;
mod indirect;
mod inquiry;
mod journal;
mod lifecycle;
mod master;
mod new_buckets;
mod owner;
mod pace;
mod packer;
mod permit;
mod pressure;
mod publishing;
mod push;
mod quota;
mod removal;
mod rounds;
mod salvage;
mod scan;
mod server;
mod service;
mod space;
mod stalls;
mod startup;
mod storage;
mod store;
mod turnover;
mod unaccounted;
mod webhdfs;
mod yielding;

use config::Config;
pub use directory::live_bytes;
use lifecycle::FileLifecycle;
use server::FileServer;
pub use service::DECLARATION;
pub use storage::{StorageError, StorageNode, StorageOptions};
use store::Store;
