//! A node keeps its data from the other users of its machine.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use crate::cluster::Cluster;

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_log_and_the_snapshots_are_private_in_a_directory_that_must_stay_open() {
    let mut cluster = Cluster::start(1).await;
    cluster.kill(1);
    // A program that embeds a node creates these folders with its own umask.
    for (name, mode) in [("node1", 0o1777), ("node1/log", 0o755), ("node1/blobs", 0o755)] {
        fs::set_permissions(cluster.path(name), Permissions::from_mode(mode)).unwrap();
    }

    cluster.run(1);
    cluster.ready().await;
    for name in ["node1/log", "node1/blobs"] {
        assert_eq!(cluster.path(name).metadata().unwrap().mode() & 0o777, 0o700, "{name}");
    }
}
