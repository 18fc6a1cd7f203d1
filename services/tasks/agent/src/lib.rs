//! The agent of the cluster manager on a Linux machine. [`synod_tasks_core::agent`] makes the decisions;
//! this crate has the processes, files and sockets.
//!
//! ```text
//!  node, or `synod tasks agent`     supervise: keeps the executors' port, and starts the agent again
//!   └─ agent process                serve: the journal, the link to the master, the executor API, fixed ports
//!       ┊ outlived by
//!       first process of each       executor: adopts orphans and writes the logs. It is the built-in
//!       container                   executor, or the parent of a framework's executor
//!        └─ tasks                   as the requested user
//! ```
//!
//! Beside an unprivileged node, the supervisor runs as root in a [unit](serve_unit) of its own.
//!
//! The two inner processes run this same program, with the hidden commands `tasks agent-process`
//! and `tasks executor`. An agent keeps all its files below one directory:
//!
//! | path | contents |
//! |---|---|
//! | `cache/` | downloaded files, by their digest |
//! | `confirm_port` | the port on which other machines ask which app has a port |
//! | `confirm_secret` | the secret with which the agent signs its answers there |
//! | `journal` | the agent's id, tasks and updates; synced before they are reported |
//! | `masters` | the HTTP addresses of the members, as the last master reported them |
//! | `port` | the port on which executors reach the agent |
//! | `pids/ID` | a container's first process and settings, written before the container may run |
//! | `pids/ID.*` | the offsets and times of a container's logs, its fetched files, its running commands, its socket, and how it has ended |
//! | `routes` | the fixed ports and their instances, as the last master reported them |
//! | `sandboxes/ID/` | a container's working directory, with `stdout` and `stderr` |
//! | `unit.sock`, `usage` | with a unit: the socket for the node, and the disk space that the agent uses |
//! | `volumes/APP.INSTANCE/` | the folder that outlives the tasks of an instance |

mod access;
mod api;
mod capacity;
mod cgroups;
mod config;
mod confirm;
mod container;
mod driver;
mod exec;
mod executor;
mod fetch;
mod forward;
mod founding;
mod inspect;
mod journal;
mod launch;
mod logs;
mod memory;
mod node_fault;
mod proxy_protocol;
mod record;
mod reserve;
mod routes;
mod sandbox;
mod secrets;
mod supervisor;
mod unit;
mod uplink;
mod usage;
mod user;
mod volume;

pub use config::{Config, DnsSettings};
pub use driver::serve;
pub use executor::execute;
pub use fetch::FileSettings;
pub use inspect::{disk_usage, end_tasks};
pub use reserve::publish_reserve;
pub use supervisor::{Ending, Failures, Placement, Stop, Supervisor};
pub use unit::{Accounts, serve_unit};
pub use user::own_user_name;
