//! The doctor's checks as a node runs them for the web console.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use synod_cli::target::Target;
use synod_client::Options;
use synod_http::Caller;
use synod_rights::{CLUSTER, Kind, Names};

use super::{Report, examine};

/// Timeout for each node's response.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The checks whose data comes from routes that need `admin` on the cluster.
const ADMIN_CHECKS: &[&str] =
    &["connections", "machines", "sync time", "free disk", "open files", "clocks"];

/// Examines the nodes at these HTTP addresses. Returns an array of the objects that
/// `synod doctor --json` prints.
///
/// The requests carry this process's identity, so the result is then reduced to the checks and
/// names that `caller` may see.
/// The error is a message, if no node answers.
pub async fn diagnose(addresses: Vec<String>, caller: &Caller) -> Result<Value, String> {
    let options = Options { timeout_ms: TIMEOUT.as_millis() as u64, ..Options::default() };
    let deadline = Instant::now() + TIMEOUT;
    let target = Target { addresses, cluster: None, runner: None, options, deadline };
    let mut examined = examine(&target).await.map_err(|failure| failure.what)?;
    let healths = examined.healths.iter_mut().filter_map(|(_, health)| health.as_mut().ok());
    for (name, service) in healths.flat_map(|health| &mut health.services) {
        if !caller.has(Kind::Read.on(name, Names::All)) {
            service.health.problems.iter_mut().for_each(|problem| problem.affected.clear());
        }
    }
    let is_admin = caller.has(Kind::Admin.on(CLUSTER, Names::All));
    examined.up_dir = examined.up_dir.filter(|_| is_admin);
    let skipped = if is_admin { &[] } else { ADMIN_CHECKS };
    Ok(json!(Report::new(&examined, skipped).checks))
}
