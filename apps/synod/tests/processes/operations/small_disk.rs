//! A node whose disk can be filled.
//!
//! The disk is a tmpfs in a mount namespace of the node's own, so it disappears with the node's
//! processes. Where the test may not mount one, a disk reserve larger than any disk stands in for it.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::site::{PROGRAM, Site};
use crate::cluster::synod_of;

const LIMITS: &str = "disk_reserve_bytes = 16_777_216\nlog_segment_bytes = 16_777_216";

/// Mounts a tmpfs over the directory `$0`, keeps the settings in it, and runs the other arguments.
const MOUNT: &str = r#"cd "$0" && mount -t tmpfs -o size=${SIZE_MIB}m,mode=700 synod "$0" &&
    cp ./*.toml "$0" && cd / && exec "$@""#;

pub(crate) struct SmallDisk {
    node: usize,
    /// The file that fills the tmpfs, as this process reaches it. `None` without a tmpfs.
    filler: Option<PathBuf>,
}

impl SmallDisk {
    /// Starts `node`, whose directory holds only its settings.
    pub(super) fn start_node(site: &mut Site, node: usize) -> Self {
        site.set_limits(node, LIMITS);
        Self::mount(site, node, 256).unwrap_or_else(|| {
            site.cluster.run(node);
            Self { node, filler: None }
        })
    }

    /// Starts `node` on a tmpfs of at most 512 MiB. `None` if the test may not mount one.
    pub(crate) fn mount(site: &mut Site, node: usize, size_mib: u64) -> Option<Self> {
        let dir = site.dir(node);
        if !on_tmpfs(&dir, size_mib, "true").output().is_ok_and(|output| output.status.success()) {
            synod_skip::skipped("a really full disk needs a tmpfs");
            return None;
        }
        let program = std::env::var("SYNOD_TEST_PROGRAM").unwrap_or_else(|_| PROGRAM.into());
        site.cluster.run_command(node, on_tmpfs(&dir, size_mib, &program));
        let filler = format!("/proc/{}/root{}/filler", site.cluster.pid(node), dir.display());
        Some(Self { node, filler: Some(filler.into()) })
    }

    pub(crate) async fn fill(&self, site: &mut Site) {
        let Some(filler) = &self.filler else {
            return self.restart(site, "disk_reserve_bytes = 1_000_000_000_000_000_000").await;
        };
        // The bound protects the real disk in case the path does not lead to the tmpfs.
        let mut zeros = io::Read::take(io::repeat(0), 513 << 20);
        let error = io::copy(&mut zeros, &mut File::create(filler).unwrap()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
    }

    pub(crate) async fn free(&self, site: &mut Site) {
        match &self.filler {
            Some(filler) => fs::remove_file(filler).unwrap(),
            None => self.restart(site, "").await,
        }
    }

    async fn restart(&self, site: &mut Site, limits: &str) {
        site.stop(self.node).await;
        site.set_limits(self.node, limits);
        site.cluster.run(self.node);
    }
}

/// A command that runs `program` with a tmpfs at `dir`.
fn on_tmpfs(dir: &Path, size_mib: u64, program: &str) -> Command {
    let mut command = synod_of(Path::new("unshare"), dir.parent().unwrap());
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command.env("SIZE_MIB", size_mib.to_string());
    command.args(["--mount", "sh", "-c", MOUNT]).arg(dir).arg(program);
    command
}
