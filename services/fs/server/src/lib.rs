//! The file system's servers. A member runs a `FileServer`: a chunk server, and the interface to its
//! copy of the master. A [`StorageNode`] runs the same chunk server for each of its disks.
//!
//! `synod-fs-core` and `synod-fs-namespace` make the decisions. This crate adds files,
//! sockets and time. Bulk data never passes through the log or its connections.
//!
//! | module | job |
//! |---|---|
//! | `config` | the file `fs.toml` |
//! | `server`, `connection`, `connections` | composes the parts; the dispatch of requests; their limits |
//! | `master_link`, `disk_queue` | the ways of all parts to the master, and to the disk |
//! | `master`, `startup` | commands and queries to this node's copy of the master; the steps before it serves |
//! | `permit`, `inquiry` | permission checks, for a member's callers and for those of storage nodes |
//! | `quota`, `pressure` | the limits that are checked before the log; writes on full disks |
//! | `new_buckets`, `drafts` | closes new buckets to other users; deletes the drafts of dead writers |
//! | `storage` | storage nodes |
//! | `reader`, `indirect`, `packer` | reads; the places of logged and composite chunks; the leader's packing of small files |
//! | `salvage` | finds the lost bytes of chunks that have no intact copy |
//! | `push`, `buffer` | forwards data along a chain; the memory for it |
//! | `rounds` | the primary's rounds, and a replica's part in them |
//! | `store`, `directory`, `owner`, `founding`, `space` | locks; chunk files; their ownership; the disk reserve |
//! | `journal`, `yielding` | one sync for many small new chunks; its pauses in favour of the log |
//! | `heartbeat`, `standing` | reports to the leader; their results |
//! | `background`, `audit` | the scrub; garbage collection and adoption |
//! | `unaccounted` | the leader's table of the chunks that the master has no record of |
//! | `pace` | slows the periodic tasks down on an idle cluster |
//! | `lifecycle`, `scan`, `stalls`, `damage` | answers to operator commands |
//! | `backup` | saves the files through a client, and restores them |

mod audit;
mod background;
mod backup;
mod buffer;
mod config;
mod connection;
mod connections;
mod console;
mod damage;
mod directory;
mod disk_queue;
mod drafts;
mod founding;
mod heartbeat;
mod indirect;
mod inquiry;
mod journal;
mod lifecycle;
mod master;
mod master_link;
mod new_buckets;
mod owner;
mod pace;
mod packer;
mod permit;
mod pressure;
mod publishing;
mod push;
mod quota;
mod reader;
mod removal;
mod rounds;
mod salvage;
mod scan;
mod server;
mod service;
mod space;
mod stalls;
mod standing;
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
