//! MapReduce. Every call blocks: in async code, use `tokio::task::spawn_blocking`.
//!
//! A [`Client`] runs built-in jobs and programs on a cluster:
//!
//! ```no_run
//! use synod_sdk::Cluster;
//! use synod_sdk::client::jobs::{Client, Code, Items, Spec};
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     std::fs::write("play.txt", "to be or not to be\n")?;
//!     let output = Some("synod:///counts".into());
//!     let spec = Spec::new(Code::Count(Items::Words), vec!["play.txt".into()], output);
//!
//!     let jobs = Client::new(&Cluster::new(["127.0.0.1:7301"]));
//!     jobs.run(spec, |status| println!("{}", status.line()))?;
//!     Ok(())
//! }
//! ```
//!
//! [`run_local`] runs Rust functions on this machine, in further processes of the same program.
//! It has no cluster: like the command line, these processes open `synod://HOST:PORT/PATH` with the
//! TLS settings in their environment.
//!
//! ```no_run
//! use synod_sdk::client::jobs::{Code, Emit, Failed, MapReduce, Spec, Values, run_local};
//!
//! struct Words;
//!
//! impl MapReduce for Words {
//!     fn map(&mut self, line: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
//!         for word in line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()) {
//!             out.emit(word, "1");
//!         }
//!         Ok(())
//!     }
//!
//!     fn reduce(&mut self, word: &[u8], ones: &mut Values<'_>, out: &mut Emit<'_>) -> Result<(), Failed> {
//!         out.emit(word, ones.sum().to_string());
//!         Ok(())
//!     }
//! }
//!
//! fn main() -> Result<(), Failed> {
//!     let spec = Spec::new(Code::Functions, vec!["Cargo.toml".into()], Some("counts".into()));
//!     run_local(spec, || Box::new(Words))?;
//!     Ok(())
//! }
//! ```

use std::sync::Arc;

use synod_mapreduce_runner::cluster::{self, ClusterError};
pub use synod_mapreduce_runner::status::{Failed as FailedAttempt, Phase, Worker};
pub use synod_mapreduce_runner::{
    Code, Emit, Failed, Items, JobError, Kind, MapReduce, Order, Spec, State, Status, TableFormat,
    TableOptions, Values, run as run_local,
};
use synod_net::Outcome;

use crate::{Cluster, Error, ErrorKind};

/// A client of a cluster with the services `fs` and `jobs`. In its jobs, `synod:///PATH` names a
/// file of that cluster.
#[derive(Clone)]
pub struct Client(Arc<cluster::Cluster>);

impl Client {
    /// Creates a client, which connects on first use. The cluster's timeout applies to single
    /// requests, not to a job or to copying its files.
    #[must_use]
    pub fn new(cluster: &Cluster) -> Self {
        let Cluster { addresses, connector, timeout } = cluster.clone();
        Self(Arc::new(cluster::Cluster::with_connector(addresses, timeout, connector)))
    }

    /// Runs a job to its end. The job continues if this process ends.
    pub fn run(&self, spec: Spec, mut on_progress: impl FnMut(&Status)) -> Result<Status, Error> {
        // A cluster that is unreachable from the start has certainly not begun the job.
        self.0.workers().map_err(failure)?;
        follow(&mut on_progress, |watch| self.0.run(spec, watch))
    }

    /// Continues a failed job, or waits for a running one.
    pub fn resume(&self, id: &str, mut on_progress: impl FnMut(&Status)) -> Result<Status, Error> {
        follow(&mut on_progress, |watch| self.0.resume(id, watch))
    }

    /// The status of a job, if it exists.
    pub fn status(&self, id: &str) -> Result<Option<Status>, Error> {
        self.0.status(Some(id)).map_err(failure)
    }

    /// All jobs, the oldest first.
    pub fn list(&self) -> Result<Vec<Status>, Error> {
        self.0.list().map_err(failure)
    }

    /// Cancels a job and frees its files.
    pub fn cancel(&self, id: &str) -> Result<(), Error> {
        self.0.cancel(id).map_err(failure)
    }
}

/// Makes a call that waits for a job, and passes its progress on.
fn follow(
    on_progress: &mut dyn FnMut(&Status),
    call: impl FnOnce(&mut dyn FnMut(&Status)) -> Result<Status, ClusterError>,
) -> Result<Status, Error> {
    let mut has_begun = false;
    let result = call(&mut |status: &Status| {
        has_begun = true;
        on_progress(status);
    });
    result.map_err(|error| match error {
        // The job continues if a request for its progress is refused, for example for a revoked token.
        ClusterError::Request(error) if has_begun => Error::new(ErrorKind::Unknown, error),
        error => failure_while_running(error),
    })
}

fn failure(error: ClusterError) -> Error {
    match error {
        ClusterError::Request(error) => Error::of_request(error),
        ClusterError::Job(error) if error.kind == Kind::Usage => {
            Error::new(ErrorKind::Refused, error)
        }
        error => Error::new(ErrorKind::Failed, error),
    }
}

/// A request for progress that was never served says nothing about the job.
fn failure_while_running(mut error: ClusterError) -> Error {
    if let ClusterError::Request(request) = &mut error
        && matches!(request.outcome, Outcome::NotSent | Outcome::Unavailable)
    {
        request.outcome = Outcome::Unknown;
    }
    failure(error)
}
