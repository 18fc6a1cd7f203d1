//! Runs the executor of a framework as a child of the container's first process.

use std::sync::Arc;

use serde_json::Value;
use synod_error::ErrorMessage;
use synod_tasks_client::command::Command;

use super::Shared;
use super::children::Group;
use crate::fetch;

/// Fetches the files in its `CommandInfo` and starts the executor. An error is the message for its tasks.
pub(super) async fn start(
    shared: &Arc<Shared>,
    command: &Command,
    info: &Value,
) -> Result<Group, ErrorMessage> {
    fetch::into_sandbox(shared, info, None).await?;
    let mut process = shared.process(command, &[]).map_err(ErrorMessage::new)?;
    process.env("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", &shared.setup.token);
    shared.spawn(process, None, Some(String::new()))
}
