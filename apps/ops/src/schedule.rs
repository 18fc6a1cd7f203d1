//! Scheduled backups. A node with a `[backup]` table adds a backup to its folder whenever the newest
//! one of its founding is too old.
//!
//! The folder is the only state. Nodes that share one take turns through its lock, and any of them
//! takes over from a node that fails, so no election is needed.

pub(crate) mod progress;

use std::io::ErrorKind;
use std::num::NonZeroUsize;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use serde::Deserialize;
use synod_cli::block_on;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::cannot_start;
use synod_cli::target::Target;
use synod_client::Options;
use synod_cluster::config::{Cluster, Node, Profile, TableType};
use synod_error::{Context, ErrorMessage, bail};
use synod_http::HttpServer;
use synod_http::backup::Sources;
use synod_http::backup::format::NodeSettings;
use synod_io::sync::lock;
use synod_io::{clock, duration};
use synod_rights::BACKUP;
use synod_runtime::DiskReserve;

use crate::backup::{save, unwritten};
use crate::destination::Destination;
use crate::download::OwnNode;
use crate::draft::Plan;
use crate::external::ServiceCopy;
use crate::folder::{Backup, Contents, Writer};
use crate::restore::ORIGIN_FILE;
use crate::settings;
use progress::Progress;

/// The table `[backup]` of a node's file. [Declare](Profile::declare) it before reading one.
pub static BACKUP_TABLE: Profile =
    Profile { table: Some(TableType::of::<Table>()), is_always_on: true, ..Profile::new(BACKUP) };

const DEFAULT_EVERY: &str = "24h";
const DEFAULT_KEEP: NonZeroUsize = NonZeroUsize::new(7).expect("7 is not zero");
const MIN_EVERY: Duration = Duration::from_secs(1);
/// Maximum interval between checks of the folder, unless backups fail.
const POLL: Duration = Duration::from_secs(30);
/// Maximum pause after failures.
const MAX_BACKOFF: Duration = Duration::from_hours(1);
/// Timeout of one request. It covers an election, and the detection of a dead chunk server.
const TIMEOUT_MS: u64 = 30_000;

#[derive(Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Table {
    dir: Option<PathBuf>,
    every: Option<String>,
    keep: Option<NonZeroUsize>,
    without: Vec<String>,
}

/// A node's part in backups: it supplies its settings, and may have a schedule.
pub struct Backups {
    settings: NodeSettings,
    restored_from: Option<String>,
    schedule: Option<Schedule>,
}

impl Backups {
    /// Reads and checks the node's settings. Changes nothing.
    /// Fails if `[backup]` is invalid, or a file with settings is unreadable.
    pub fn of(node: &Node) -> Result<Self> {
        let invalid = |why| Failure::usage(format!("[{BACKUP}] {why}; nothing was changed"));
        let table = node.settings(BACKUP).map_err(Failure::usage)?;
        let schedule = Schedule::of(table, node).map_err(invalid)?;
        let settings = settings::of_node(node).map_err(|why| Failure::new(Exit::Data, why))?;
        let restored_from = std::fs::read_to_string(node.dir.join(ORIGIN_FILE)).ok();
        Ok(Self { settings, restored_from, schedule })
    }

    /// Starts the schedule, which runs until the process ends. Call it before `server` serves.
    /// Fails if no thread can be started.
    pub fn start(self, server: &HttpServer, sources: Sources, reserve: DiskReserve) -> Result<()> {
        let Some(schedule) = self.schedule else {
            server.configure_backups(self.settings, self.restored_from, None);
            return Ok(());
        };
        let progress = schedule.progress.clone();
        let health = move || lock(&progress).health(clock::steady_ms());
        server.configure_backups(self.settings, self.restored_from, Some(Box::new(health)));
        let own = OwnNode { id: schedule.node.id, server: server.clone(), sources };

        // A folder on a network can block for any time, so only this thread touches it.
        let thread = thread::Builder::new().name("synod-schedule".into());
        thread
            .spawn(move || schedule.run(&own, &reserve))
            .map(drop)
            .map_err(|error| cannot_start(&error))
    }
}

struct Schedule {
    dir: PathBuf,
    every: Duration,
    keep: NonZeroUsize,
    without: Vec<String>,
    node: Node,
    progress: Arc<Mutex<Progress>>,
}

impl Schedule {
    fn of(table: Table, node: &Node) -> std::result::Result<Option<Self>, ErrorMessage> {
        if table == Table::default() {
            return Ok(None);
        }
        let Table { dir, every, keep, without } = table;
        let dir = dir.filter(|dir| dir.is_absolute()).ok_or("dir must be a folder's full path")?;
        let every = duration::parse(every.as_deref().unwrap_or(DEFAULT_EVERY));
        let every = every.context("every")?;
        if every < MIN_EVERY {
            bail!("every must be at least 1s");
        }
        if let Some(name) = without.iter().find(|name| ServiceCopy::named(name).is_none()) {
            bail!("without: {name:?} is none of {}", ServiceCopy::names().join(", "));
        }
        if node.me().http.is_none() {
            bail!("needs an http address in this [[node]]");
        }

        let progress = Arc::new(Mutex::new(Progress::new(node.id, every, clock::steady_ms())));
        let keep = keep.unwrap_or(DEFAULT_KEEP);
        Ok(Some(Self { dir, every, keep, without, node: node.clone(), progress }))
    }

    fn run(&self, own: &OwnNode, reserve: &DiskReserve) {
        // The age is known at once, while the first backup waits for the cluster to form. That
        // attempt reports a folder that cannot be read.
        self.is_due(own).ok();
        let poll = POLL.min(self.every / 4);
        let mut pause = poll;
        loop {
            thread::sleep(pause);
            let failure = self.back_up_if_due(own, reserve).err().map(|failure| failure.what);

            // An attempt may read all data before it fails, so attempts become rarer.
            pause = match &failure {
                Some(why) => {
                    tracing::warn!("a scheduled backup has failed: {why}");
                    (2 * pause).min(self.every).min(MAX_BACKOFF)
                }
                None => poll,
            };
            lock(&self.progress).failure = failure;
        }
    }

    /// Reads the folder, updates the node's report, and returns whether a backup is due.
    fn is_due(&self, own: &OwnNode) -> Result<bool> {
        let mut contents = match Contents::read(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => Contents::default(),
            contents => contents.map_err(|error| unwritten(&self.dir, &error))?,
        };

        // The backups of an earlier founding have none of this one's writes.
        let cluster = format!("{:016x}", self.node.cluster);
        let ids = own.founding_ids();
        contents
            .backups
            .retain(|Backup { summary, .. }| summary.cluster == cluster && summary.has_any(&ids));

        // A restore reads the packs, so a list alone neither counts as a backup nor delays the next.
        contents.require_packs(&self.dir).map_err(|error| unwritten(&self.dir, &error))?;
        Ok(lock(&self.progress).update(contents, clock::steady_ms(), clock::now_ms()))
    }

    fn back_up_if_due(&self, own: &OwnNode, reserve: &DiskReserve) -> Result<()> {
        if !self.is_due(own)? {
            return Ok(());
        }
        // Backups must not take the space that the node's log needs.
        let reserve = (device(&self.dir) == device(&self.node.dir)).then(|| reserve.clone());
        // A backup that comes too early must not displace the oldest one.
        let spare = lock(&self.progress).may_be_early(clock::steady_ms());
        let keep = self.keep.saturating_add(spare.into());
        let writer = match Writer::open(&self.dir, keep, reserve) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            writer => writer.map_err(|error| unwritten(&self.dir, &error))?,
        };

        // Another node may have finished a backup just before this one got the lock.
        if self.is_due(own)? {
            block_on(self.back_up(own, Destination::folder(writer)))?;
        }
        self.is_due(own).map(drop)
    }

    async fn back_up(&self, own: &OwnNode, mut out: Destination) -> Result<()> {
        let plan = Plan {
            login: None,
            path: &self.dir,
            without: &self.without,
            node: None,
            skips_failed_services: true,
            scheduled_by: Some(own),
        };
        let mut transfers = Vec::new();
        let saved = save(plan, &self.target(), &mut out, &mut transfers).await;
        for transfer in transfers {
            transfer.release().await.unwrap_or_else(|why| plan.note(&why));
        }

        let saved = saved?;
        let list = out.keep(&self.dir, &saved).map_err(|error| unwritten(&self.dir, &error))?;
        tracing::info!(list = %list.display(), missing = saved.missing.len(), "a backup was saved");
        Ok(())
    }

    /// The cluster, as this node reaches it. The node itself names the current members.
    fn target(&self) -> Target {
        let Node { cluster, engine, .. } = self.node;
        Target {
            addresses: Vec::new(),
            cluster: Some(Cluster {
                cluster,
                founding: None,
                engine,
                tls: None,
                nodes: vec![self.node.me().clone()],
            }),
            runner: None,
            options: Options { timeout_ms: TIMEOUT_MS, ..Options::default() },
            deadline: Instant::now() + Duration::from_millis(TIMEOUT_MS),
        }
    }
}

/// The file system on which `dir` is, or would be created.
fn device(dir: &Path) -> Option<u64> {
    dir.ancestors().find_map(|level| Some(level.metadata().ok()?.dev()))
}
