//! The flags that say whether deleting or stopping something absent is an error.

use clap::Args;
use serde_json::json;

use crate::exit::{Exit, Result};
use crate::output::print_json;

/// The flags of every command that deletes or stops a named thing.
#[derive(Args, Clone, Copy, Debug)]
pub struct AbsentArgs {
    /// Exit with code 0 if it does not exist
    #[arg(long, conflicts_with = "must_exist")]
    pub if_exists: bool,
    /// Exit with code 1 if it does not exist
    #[arg(long)]
    pub must_exist: bool,
}

impl AbsentArgs {
    /// With `--if-exists`, turns a failure with [`Exit::No`] into success. For commands whose
    /// default is `--must-exist`.
    pub fn apply(self, result: Result<Exit>, json: bool) -> Result<Exit> {
        match result {
            Err(failure) if failure.exit == Exit::No && self.if_exists => {
                if json {
                    print_json(&json!({ "existed": false }));
                }
                Ok(Exit::Done)
            }
            result => result,
        }
    }
}
