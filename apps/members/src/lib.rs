//! The operator commands that every build has. Backups and `doctor` are in `synod-ops`.
//!
//! | module | purpose |
//! |---|---|
//! | [`members`] | lists and changes the members of a running cluster |
//! | [`repair`] | resets a stopped node whose data is damaged, so that it can rejoin |
//! | [`recover`] | starts a new cluster from the survivors of a lost majority |
//! | `kinds` | reads the service and the log of each group in a node's directory |

mod args;
mod kinds;
pub mod members;
pub mod recover;
pub mod repair;

pub use args::{MembersArgs, RecoverArgs, RepairArgs};
