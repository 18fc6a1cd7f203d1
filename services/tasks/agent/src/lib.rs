//! The agent of the cluster manager on a Linux machine. [`synod_tasks::agent`] decides; here are its processes, files
//! and sockets.
//!
//! ```text
//!  node, or `synod tasks agent`     supervise: keeps the executors' port, and starts the agent again
//!   └─ agent process                serve: the journal, the link to the master, the executor API
//!       ┊ outlived by
//!       executors, a session each   executor: the built-in one, or it becomes that of a framework
//!        └─ tasks
//! ```
//!
//! The two inner processes are this program again, with the hidden commands `tasks agent-process` and
//! `tasks executor`. What an agent has on disk is below one directory:
//!
//! | there | what |
//! |---|---|
//! | `journal` | its id, tasks and updates; synced before anybody hears of them |
//! | `masters` | the HTTP addresses of the members, as the last master reported them |
//! | `port` | where its executors look for it |
//! | `pids/ID` | the process of a container, written before that may run |
//! | `sandboxes/ID/` | where a container runs, with `stdout` and `stderr` |

mod api;
mod cgroups;
mod config;
mod container;
mod driver;
mod executor;
mod inspect;
mod journal;
mod logs;
mod process;
mod sandbox;
mod supervisor;

pub use config::Config;
pub use driver::serve;
pub use executor::execute;
pub use inspect::{disk_usage, end_tasks};
pub use supervisor::{Failures, Seat, Stop, Supervisor};
