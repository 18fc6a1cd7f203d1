//! The agent of the cluster manager on a Linux machine. [`synod_tasks::agent`] makes the decisions;
//! this crate has the processes, files and sockets.
//!
//! ```text
//!  node, or `synod tasks agent`     supervise: keeps the executors' port, and starts the agent again
//!   └─ agent process                serve: the journal, the link to the master, the executor API
//!       ┊ outlived by
//!       executors, a session each   executor: the built-in one, or it becomes that of a framework
//!        └─ tasks
//! ```
//!
//! The two inner processes run this same program, with the hidden commands `tasks agent-process`
//! and `tasks executor`. An agent keeps all its files below one directory:
//!
//! | path | contents |
//! |---|---|
//! | `journal` | the agent's id, tasks and updates; synced before they are reported |
//! | `masters` | the HTTP addresses of the members, as the last master reported them |
//! | `port` | the port on which executors reach the agent |
//! | `pids/ID` | the process of a container, written before the container may run |
//! | `sandboxes/ID/` | a container's working directory, with `stdout` and `stderr` |

mod api;
mod cgroups;
mod config;
mod container;
mod deprecated;
mod driver;
mod executor;
mod inspect;
mod journal;
mod logs;
mod process;
mod sandbox;
mod supervisor;

pub use config::Config;
#[expect(deprecated, reason = "the old name stays importable")]
pub use deprecated::Seat;
pub use driver::serve;
pub use executor::execute;
pub use inspect::{disk_usage, end_tasks};
pub use supervisor::{Failures, Placement, Stop, Supervisor};
