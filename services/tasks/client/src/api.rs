//! The JSON of the routes below `/tasks`, which the master and the commands share.
//!
//! The console's `page.js` and users' scripts read the same keys, also in the output of `--json`. A
//! new field needs a default, because a command may talk to a master of the last release.

mod overview;
mod requests;
mod responses;

pub use overview::{
    Agent, AgentMode, AgentState, Amount, Amounts, App, Framework, MeasuredTask, Overview, Port,
    Role, Rollout, Schedule, Shown, Task, Usage, Version,
};
pub use requests::{
    Adopt, DeclareFile, Delete, Drain, Restart, Rollback, Scale, Submit, Update, read_request,
};
pub use responses::{
    Action, Addresses, Adopted, Change, Comparison, Done, DrainProgress, MissingPieces, Plan,
    Vouched,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Converts a message to JSON. A [`Value`] sorts its keys, so the order of fields is not visible.
pub fn to_json(message: &impl Serialize) -> Value {
    serde_json::to_value(message).expect("the keys of all maps are strings")
}

/// The message in the body of a refusal. `None` if the body is not from a route of a node.
pub fn refusal(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Refusal {
        error: String,
    }
    serde_json::from_slice::<Refusal>(body).ok().map(|refusal| refusal.error)
}
