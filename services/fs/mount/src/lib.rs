//! Mounts the file system by FUSE.
//!
//! The kernel checks modes and caches pages. This crate turns its requests into those of
//! `synod-fs-client`, and keeps four promises:
//!
//! 1. **Close to open.** `close` returns once the cluster has all writes, and `open` asks the master.
//!    Unlocking does the same, and so does the first read after a lock.
//! 2. **No silent loss.** A write that may be refused is not buffered. If buffered writes fail all the
//!    same, every handle that was open gets the error from `write`, `fsync` and `close`.
//! 3. **Names are exact.** The master decides on every name, except in directories that this mount
//!    has reserved. Attributes and the names of directories are cached for a time. A file's name is
//!    cached only after a listing, and is confirmed before the file is opened or changed.
//! 4. **A lost lock changes nothing.** The changes of a process with a lock, buffered ones too, belong
//!    to that lock's session, and fail once it has ended.
//!
//! | module | job |
//! |---|---|
//! | `mounted`, `queue` | mounting, background tasks and unmounting; requests before the root is open |
//! | `fuse`, `dispatch` | the table of the kernel's requests; running and answering them |
//! | `mount`, `node` | the shared state; an inode that the kernel knows |
//! | `callers` | the thread behind a request: its locks, and whether it is being killed |
//! | `tree`, `encoding`, `reserved`, `listing` | names; those that are not UTF-8; reserved directories; open directories |
//! | `attributes`, `owners`, `errno` | attributes, and conversions for the kernel |
//! | `files`, `lookups`, `contents` | opening and reading; one question for each `open`; reading ahead |
//! | `writes`, `extents`, `space` | buffering, while there is room |
//! | `write_back`, `upload`, `appends` | sending the buffers |
//! | `locks`, `delegations`, `sqlite` | `fcntl` and `flock`; deciding on them here; databases that only one mount may use |

#![cfg(target_os = "linux")]

mod appends;
mod attributes;
mod callers;
mod contents;
mod delegations;
mod dispatch;
mod encoding;
mod errno;
mod extents;
mod files;
mod fuse;
mod listing;
mod locks;
mod lookups;
mod mount;
mod mounted;
mod node;
mod owners;
mod queue;
mod reserved;
mod space;
mod sqlite;
mod tree;
mod upload;
mod write_back;
mod writes;

pub use mounted::{MountError, Mounted, Options};
