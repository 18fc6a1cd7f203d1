//! A long-running app whose processes are observed directly, not through the cluster manager.

use std::collections::BTreeMap;
use std::fs;

use tempfile::TempDir;

use super::site::{Site, ensure, eventually};

pub(crate) const NAME: &str = "server";
pub(crate) const INSTANCES: usize = 3;

/// The node of each running instance, by process id.
pub(crate) type Processes = BTreeMap<u32, usize>;

/// Each instance writes its sandbox's path into a file in this directory, named after its process
/// id. It exits when the directory is gone.
pub(crate) struct App(TempDir);

impl App {
    pub(crate) async fn start(site: &Site) -> Self {
        let app = Self(tempfile::tempdir().unwrap());
        let script = r#"echo "$MESOS_SANDBOX" > "$0/$$"; while [ -d "$0" ]; do sleep 1; done"#;
        let words = format!(
            "tasks run --name {NAME} --instances {INSTANCES} --restart always --sandbox \
             --timeout-ms 60000 -- sh -c"
        );
        let words = Vec::from_iter(words.split(' ').chain([script, app.dir()]));
        site.cluster.synod_aside(&words).await.expect_code(0);
        app
    }

    fn dir(&self) -> &str {
        self.0.path().to_str().unwrap()
    }

    /// The instances that run at this moment.
    pub(crate) fn processes(&self) -> Processes {
        let process = |entry: std::io::Result<fs::DirEntry>| {
            let entry = entry.unwrap();
            let pid = entry.file_name().to_str()?.parse().ok()?;
            // A zombie has no command line, and a process that reuses the id has another.
            let command_line = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
            let sandbox = fs::read_to_string(entry.path()).ok()?;
            let node = sandbox.rsplit_once("/node")?.1.split_once('/')?.0.parse().ok()?;
            command_line.contains(self.dir()).then_some((pid, node))
        };
        fs::read_dir(self.dir()).unwrap().filter_map(process).collect()
    }

    /// Waits until each instance runs exactly once, on a member, and `tasks ps` agrees.
    pub(crate) async fn running(&self, site: &Site) -> Processes {
        eventually(async || {
            let tasks = site.synod(&format!("tasks ps {NAME} --json")).await;
            let processes = self.processes();
            let live = tasks
                .lines()
                .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap())
                .filter(|task| task["has_ended"] == false);
            let is_right = live.map(|task| task["state"].clone()).eq(["running"; INSTANCES])
                && processes.len() == INSTANCES
                && processes.values().all(|node| site.members.contains(node));
            ensure(is_right, || format!("the app has processes {processes:?} and tasks {tasks}"))
                .map(|()| processes)
        })
        .await
    }
}
