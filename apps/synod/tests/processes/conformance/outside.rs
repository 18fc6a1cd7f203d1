//! The processes with ports outside the members: a storage node, and a worker for jobs.

use std::fs::{self, File};

use synod_io::process::BlockingGroup;

use crate::cluster::{Cluster, until};
use crate::fs::storage::StorageNode;

/// Dropping this kills the processes.
pub(super) struct Outside {
    pub(super) disk: BlockingGroup,
    pub(super) worker: BlockingGroup,
}

impl Outside {
    /// Starts the processes, and waits until both listen and the disk has joined.
    pub(super) async fn start(cluster: &Cluster) -> Self {
        let disk = StorageNode::command(cluster, "storage", &["disk"]);
        let mut worker = cluster.command(&["job", "worker", "--slots", "1", "--dir", "outside"]);
        worker.stderr(File::create(cluster.path("worker.log")).unwrap());
        let [disk, worker] = [disk, worker].map(|mut command| {
            if cluster.path("certs").exists() {
                command.envs([("SYNOD_CA", "certs/ca.pem"), ("SYNOD_CERT", "certs/any.pem")]);
                command.args(["--revoked", "certs/revoked.pem"]);
            }
            BlockingGroup::spawn(&mut command).unwrap()
        });

        until("the worker listens", async || open_ports(worker.pid()).pop()).await;
        let is_up = || cluster.synod(&["fs", "disks"]).out.contains(" up ");
        until("the disk is up", async || is_up().then_some(())).await;
        Self { disk, worker }
    }
}

/// The TCP ports on which a process listens, whether or not a service declares them.
pub(super) fn open_ports(pid: u32) -> Vec<u16> {
    let process = format!("/proc/{pid}");
    let files = fs::read_dir(format!("{process}/fd")).unwrap().flatten();
    let files = Vec::from_iter(files.flat_map(|file| fs::read_link(file.path())));
    let tables = ["tcp", "tcp6"]
        .map(|name| fs::read_to_string(format!("{process}/net/{name}")).unwrap_or_default());
    let port = |line: &str| {
        // The columns are the local address, the state (listening) and the inode.
        let [_, local, _, "0A", _, _, _, _, _, inode, ..] =
            Vec::from_iter(line.split_whitespace())[..]
        else {
            return None;
        };
        let is_own = files.contains(&format!("socket:[{inode}]").into());
        u16::from_str_radix(local.split_once(':')?.1, 16).ok().filter(|_| is_own)
    };
    tables.concat().lines().filter_map(port).collect()
}
