//! The routes of fixed ports on the agent's disk, from which it serves until it has found a master.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use synod_io::file::write_atomically;
use synod_tasks_core::routes::Table;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

const FILE: &str = "routes";

/// The saved routes. Without a readable file there are none, and the master sends them again.
pub(crate) fn load(home: &Path) -> Table {
    let bytes = fs::read(home.join(FILE)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

/// The routes that are safe at any age: those whose use needs a confirmation.
fn lasting(mut table: Table) -> Table {
    for (_, targets) in table.values_mut() {
        targets.retain(|target| target.confirm_port.is_some());
    }
    table
}

/// Saves the latest routes after each change, until the agent ends.
pub(crate) async fn keep_saved(home: PathBuf, mut routes: watch::Receiver<Arc<Table>>) {
    let mut saved = load(&home);
    while routes.changed().await.is_ok() {
        let table = lasting(Table::clone(&routes.borrow_and_update()));
        if table == saved {
            continue;
        }
        let (path, bytes) = (home.join(FILE), serde_json::to_vec(&table));
        let written = spawn_blocking(move || write_atomically(&path, &bytes?)).await;
        match written.unwrap_or_else(|error| Err(io::Error::from(error))) {
            Ok(()) => saved = table,
            Err(error) => tracing::warn!(%error, "the routes of fixed ports cannot be saved"),
        }
    }
}
