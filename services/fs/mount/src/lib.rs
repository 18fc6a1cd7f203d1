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
//! | `mounted`, `queue` | mounting and unmounting; requests before the root is open |
//! | `fuse`, `dispatch` | the table of the kernel's requests; running and answering them |
//! | `mount` | composes the parts below, and runs their background work |
//! | `tree`, `listing`, `attributes`, `files` | the calls on names, open directories, attributes and open files |
//! | `locks`, `sqlite` | `fcntl` and `flock`; databases that only one mount may use |
//! | `encoding`, `owners`, `errno` | conversions of names that are not UTF-8, of users, and of errors |
//!
//! Each part has private fields, and states its invariants.
//!
//! | part | state |
//! |---|---|
//! | `master`, `session` | the session, and the clients that are bound to it |
//! | `nodes`, `node`, `contents` | the inodes that the kernel knows; one of them; its bytes that are read ahead |
//! | `handles` | the open files |
//! | `reservation` | the reserved directories, and the files in them that the master does not have yet |
//! | `writer` | the buffered changes |
//! | `lookups` | the answers that save `open` a question |
//! | `delegations` | the locks on which this mount decides |
//! | `callers` | the fence, and the thread behind a request |
//! | `requests` | the requests that wait for a lock, or whose callers were killed |

#![cfg(target_os = "linux")]

mod attributes;
mod callers;
mod contents;
mod delegations;
mod dispatch;
mod encoding;
mod errno;
mod files;
mod fuse;
mod handles;
mod listing;
mod locks;
mod lookups;
mod master;
mod mount;
mod mounted;
mod node;
mod nodes;
mod owners;
mod queue;
mod requests;
mod reservation;
mod session;
mod sqlite;
mod tree;
mod writer;

pub use mounted::{MountError, Mounted, Options};
