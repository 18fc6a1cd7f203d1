//! `synod init`, `synod join` and `synod connect`.
//!
//! Each writes its configuration last, and skips the steps that are done. So each can be repeated, also
//! after a kill halfway.
//!
//! | part | work |
//! |---|---|
//! | `home` | the folders of the configuration and of the data |
//! | `address` | finds the machine's address |
//! | `proof` | answers the call by which the cluster proves that address |
//! | `admission` | verifies the cluster, and uses a token |
//! | `launch`, `systemd` | start the node |
//! | `runners` | installs the units that run apps and jobs |
//! | `enrol`, `membership` | the steps by which `join` makes a machine a member; `join` has the overview |
//! | `task_settings` | passes the cluster's `tasks.toml` on |
//! | `worker` | runs a storage node or an agent, and renews its certificate |

pub(crate) mod address;
mod admission;
pub(crate) mod connect;
mod enrol;
mod home;
pub(crate) mod init;
pub(crate) mod join;
pub(crate) mod launch;
mod membership;
mod proof;
mod runners;
mod systemd;
mod task_settings;
mod worker;

use std::fmt::Display;

use synod_cli::exit::{Exit, Failure};

/// A refusal before the first change.
fn refused(why: impl Display) -> Failure {
    Failure::usage(format!("{why}; nothing was changed"))
}

/// A failure of the machine's files or programs.
fn failed(why: impl Display) -> Failure {
    Failure::new(Exit::Data, format!("{why}; correct that, and repeat the command"))
}
