//! The founding whose master has admitted this agent, in the file `founding`.
//!
//! Every request of the agent names it, so nodes of another founding count as unavailable. The
//! agent then acts as in any outage: it keeps its routes, and restarts tasks that fail.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::{fs, io};

use synod_engine::FoundingId;
use synod_io::file::write_durably;
use synod_tls::Connector;

const FILE: &str = "founding";

pub(crate) struct OwnFounding {
    file: PathBuf,
    id: Arc<OnceLock<FoundingId>>,
}

impl OwnFounding {
    /// Reads the file, and binds all later clients of this process: to `cluster`, until the
    /// founding is known.
    pub(crate) fn install(home: &Path, cluster: Option<u64>) -> Self {
        // An unreadable file must not stop the tasks. Masters also compare the id of their registry,
        // which is in the journal, so only the right one admits the agent again.
        let file = home.join(FILE);
        let stored =
            fs::read_to_string(&file).ok().and_then(|text| text.trim().parse::<FoundingId>().ok());
        let id: Arc<OnceLock<FoundingId>> =
            Arc::new(stored.map(OnceLock::from).unwrap_or_default());

        let source = id.clone();
        let connector = Connector::current().with_cluster(cluster);
        let named = connector.named_founding();
        connector.with_founding(move || source.get().map(|id| id.0).or(named)).install();
        Self { file, id }
    }

    /// Lets an agent that begins with an empty journal join any founding.
    pub(crate) fn forget(home: &Path) -> io::Result<()> {
        match fs::remove_file(home.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Records the founding of a master that has admitted the agent, unless one is known.
    pub(crate) fn remember(&self, id: Option<FoundingId>) {
        if let Some(id) = id
            && self.id.set(id).is_ok()
            && let Err(error) = write_durably(&self.file, format!("{id}\n").as_bytes())
        {
            tracing::warn!(%error, "the agent's founding cannot be saved");
        }
    }
}
