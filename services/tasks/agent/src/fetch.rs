//! Fetches the files of a task, or of a framework's executor, into its sandbox.
//!
//! ```text
//!  container's first process            agent's process
//!  into_sandbox ──── POST /fetch ─────▶ route ─▶ download ─▶ the cluster, or web
//!       │       ◀─── a name in cache/ ──            └─▶ cache
//!       └─▶ install, on a thread with the rights of the task's user
//! ```
//!
//! The agent downloads, because it has the cluster's credentials and serves all tasks. The container
//! copies and unpacks, so that work ends with the task, and counts against its disk limit and cgroups.

pub(crate) mod cache;
mod download;
mod install;
pub(crate) mod inventory;
mod route;
mod settings;
mod web;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::StatusCode;
use serde_json::{Value, json};
use synod_archive::Destination;
use synod_error::ErrorMessage;
use synod_io::sync::lock;
use synod_tasks_client::files::{Origin, Uri};
use synod_tasks_client::http::{Ask, ask_local, body};
use synod_tasks_client::read::Field;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::executor::{RECOVERY, Shared};
use crate::logs;
pub(crate) use download::Downloader;
pub(crate) use route::routes;
pub use settings::FileSettings;

/// Mesos's reason for a failed fetch.
pub(crate) const REASON: &str = "REASON_CONTAINER_LAUNCH_FAILED";
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Held while a file is installed. The tasks of a group share a sandbox, and may name the same file.
static INSTALLING: Mutex<()> = Mutex::new(());

/// Stops the installing thread when it is dropped.
#[derive(Default)]
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Fetches the `uris` of a `CommandInfo`, in order. `disk_bytes` is the task's own disk limit. An error
/// is the message for the task. Dropping the future ends the work.
pub(crate) async fn into_sandbox(
    shared: &Shared,
    command: &Value,
    disk_bytes: Option<u64>,
) -> Result<(), ErrorMessage> {
    let Some(entries) = command["uris"].as_array() else { return Ok(()) };
    let max_bytes = disk_bytes.max(shared.setup.disk_bytes).unwrap_or(u64::MAX);
    let cancel = CancelOnDrop::default();
    // The sandbox is the working directory. Its full path may be closed to the task's user.
    let sandbox = Destination::new(Path::new("."), max_bytes);
    let mut sandbox = sandbox.reserving(&logs::FILES).cancelled_by(cancel.0.clone());
    for entry in entries {
        let uri = Uri::read(Field("uris", entry))?;
        let fetch = async {
            let downloaded = match uri.origin {
                Origin::Local(_) => None,
                _ => Some(borrow_from_agent(shared, entry, max_bytes).await?),
            };
            install_as_user(shared, sandbox, uri.clone(), downloaded).await
        };
        sandbox = fetch.await.map_err(|error| match error.kind() {
            ErrorKind::QuotaExceeded => {
                format!("cannot fetch {uri}: {}", download::exceeds(max_bytes))
            }
            _ => format!("cannot fetch {uri}: {error}"),
        })?;
    }
    Ok(())
}

/// Has the agent download a file, and opens it. Waits for an agent that is restarting.
async fn borrow_from_agent(shared: &Shared, uri: &Value, max_bytes: u64) -> io::Result<File> {
    let variable = |name| std::env::var(name).map_err(io::Error::other);
    let mut request = json!({
        "framework": variable("MESOS_FRAMEWORK_ID")?,
        "executor": variable("MESOS_EXECUTOR_ID")?,
        "token": shared.setup.token,
        "uri": uri,
        "max_bytes": max_bytes,
    });
    let mut give_up_at = None;
    loop {
        let error = match ask_local(shared.port, route::PATH, Ask::Post(&request)).await {
            // The file keeps its name until the response is dropped, or the agent restarts.
            Ok(response) if response.status() == StatusCode::OK => {
                let name = response.headers().get(route::FILE).and_then(|name| name.to_str().ok());
                match cache::open_lent(&shared.home, name.unwrap_or_default()) {
                    Err(error) if error.kind() == ErrorKind::NotFound => error,
                    opened => return opened,
                }
            }
            Ok(response) => {
                let is_final = response.status() != StatusCode::SERVICE_UNAVAILABLE;
                let error = io::Error::other(String::from_utf8_lossy(&body(response).await?));
                if is_final {
                    return Err(error);
                }
                error
            }
            Err(error) => error,
        };
        let give_up_at = *give_up_at.get_or_insert_with(|| Instant::now() + RECOVERY);
        if Instant::now() > give_up_at || !shared.sandbox.exists() {
            return Err(io::Error::other(format!("the agent does not answer: {error}")));
        }
        // Another user may listen on the port of a dead agent. The agent also accepts a caller by its user.
        request["token"].take();
        sleep(RETRY_INTERVAL).await;
    }
}

async fn install_as_user(
    shared: &Shared,
    mut sandbox: Destination,
    uri: Uri,
    downloaded: Option<File>,
) -> io::Result<Destination> {
    let (user, (sender, receiver)) = (shared.setup.user.clone(), oneshot::channel());
    let work = move || {
        user.map_or(Ok(()), |user| user.assume_in_thread())?;
        let file = match &uri.origin {
            Origin::Local(path) => install::open_local(path, &uri)?,
            _ => downloaded.expect("the agent downloads all other files"),
        };
        let _turn = lock(&INSTALLING);
        install::install(&mut sandbox, &uri, file).map(|()| sandbox)
    };
    // The receiver is gone if the task was killed.
    std::thread::Builder::new().name("install".into()).spawn(move || drop(sender.send(work())))?;
    receiver.await.map_err(|_| io::Error::other("unpacking has crashed"))?
}
