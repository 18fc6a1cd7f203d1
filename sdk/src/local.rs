//! A cluster on this machine for your tests, run by the installed program `synod`.
//!
//! ```no_run
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use synod_sdk::client::kv::Client;
//! use synod_sdk::local::LocalCluster;
//!
//! let local = LocalCluster::start("synod", &["kv", "--nodes", "3"])?;
//! let kv = Client::connect(&local.cluster()).await?;
//! kv.put("colour", "green").await?;
//! # Ok(())
//! # }
//! ```

use std::ffi::{OsStr, OsString};
use std::io;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::Cluster;

/// A cluster on free ports, in a temporary directory. Dropping it stops the nodes and deletes their
/// data. If this process is killed instead, they run until `synod down`.
#[derive(Debug)]
pub struct LocalCluster {
    program: OsString,
    dir: TempDir,
    addresses: Vec<String>,
}

impl LocalCluster {
    /// Runs `program up` with these further arguments, and blocks until the cluster is ready.
    ///
    /// # Errors
    /// If the program cannot be run or fails.
    pub fn start(program: impl AsRef<OsStr>, arguments: &[&str]) -> io::Result<Self> {
        let program = program.as_ref().to_owned();
        let mut local = Self { program, dir: tempfile::tempdir()?, addresses: Vec::new() };
        let events =
            local.run(&[&["up", "--detach", "--json", "--port", "0"], arguments].concat())?;

        let mut events = events.lines().filter_map(|line| line.parse::<Value>().ok());
        let started = events.find(|event| event["event"] == "started").unwrap_or_default();
        let nodes = started["nodes"].as_array().into_iter().flatten();
        local.addresses = nodes.filter_map(|node| node["http"].as_str()).map(Into::into).collect();
        if local.addresses.is_empty() {
            return Err(io::Error::other("`synod up` reported no addresses"));
        }
        Ok(local)
    }

    /// The cluster, for clients. After `--secure`, add [TLS](Cluster::with_tls).
    #[must_use]
    pub fn cluster(&self) -> Cluster {
        Cluster::new(&self.addresses)
    }

    /// The directory with the logs and `cluster.toml`. After `--secure`, it also has
    /// `certs/ca.pem`, `certs/root.pem` and `certs/root.key`.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn run(&self, arguments: &[&str]) -> io::Result<String> {
        let program = self.program.display();
        let output =
            Command::new(&self.program).args(arguments).arg("--dir").arg(self.dir()).output();
        let output = output.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot run {program}: {error}"))
        })?;
        let printed = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            return Err(io::Error::other(format!("{program} failed: {printed}{errors}")));
        }
        Ok(printed.into())
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        // The command fails if the cluster never started or has already stopped.
        self.run(&["down"]).ok();
    }
}
