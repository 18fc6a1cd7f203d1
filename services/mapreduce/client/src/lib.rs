//! Requests to the service `jobs` of a cluster. To run a job, use `synod_mapreduce_runner::cluster`.
//!
//! | part | protocol |
//! |---|---|
//! | [`Client`] | JSON over HTTP, from commands to any node |
//! | [`link`] | frames between a worker and the leader |
//! | [`step`] | between a worker and the processes that execute the steps of jobs |

pub mod link;
pub mod step;

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_mapreduce_core::cluster::{
    AttemptLog, JobId, JobView, Response, Seal, Submission, WorkerView,
};
use synod_net::http::{self, Request, StatusCode, Timeouts};
pub use synod_net::{Error, Outcome};
use synod_net::{Failover, Retry};
use synod_tls::Connector;

/// A node holds a request for 5 s while it knows no leader.
const TIMEOUTS: Timeouts = Timeouts::new(Duration::from_secs(2), Duration::from_secs(8))
    .keep_idle(Duration::from_secs(10));
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const MAX_RESPONSE_BYTES: usize = 256 << 20;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct About<Id = JobId> {
    pub job: Id,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resume {
    pub job: JobId,
    /// The run that has failed.
    pub run: u32,
    /// The hashes of the bundle for the next run.
    pub seal: Seal,
}

/// A client of the service. Every request is safe to repeat, and is repeated until its timeout.
#[derive(Clone, Debug)]
pub struct Client {
    http: http::Client,
    nodes: Failover,
    timeout: Duration,
}

impl Client {
    /// A client of the nodes at these addresses, by the current [`Connector`].
    pub fn new(addresses: Vec<String>, timeout: Duration) -> Self {
        let http = http::Client::new(Connector::current(), TIMEOUTS);
        Self { http, nodes: Failover::new(addresses), timeout }
    }

    /// Starts a job whose folder is complete.
    pub async fn submit(&self, submission: &Submission) -> Result<JobId, Error> {
        self.command("submit", submission).await
    }

    /// Like [`submit`](Self::submit), for a job of programs. If the caller may run only built-in
    /// jobs, the node refuses it at once. Otherwise the workers would, when they read the plan.
    pub async fn submit_programs(&self, submission: &Submission) -> Result<JobId, Error> {
        self.command("submit?programs", submission).await
    }

    /// Continues a job whose run `run` has failed.
    pub async fn resume(&self, job: JobId, run: u32, seal: Seal) -> Result<JobId, Error> {
        self.command("resume", &Resume { job, run, seal }).await
    }

    /// Cancels a job unless it is done, and frees its files.
    pub async fn cancel(&self, job: JobId) -> Result<JobId, Error> {
        self.command("cancel", &About { job }).await
    }

    /// All jobs without their failures, the oldest first.
    pub async fn list(&self) -> Result<Vec<JobView>, Error> {
        self.call("list", &()).await
    }

    /// The job with this id, or the latest.
    pub async fn status(&self, job: Option<JobId>) -> Result<Option<JobView>, Error> {
        Ok(self.call::<Vec<_>>("status", &About { job }).await?.pop())
    }

    pub async fn logs(&self, job: JobId) -> Result<Vec<AttemptLog>, Error> {
        self.call("logs", &About { job }).await
    }

    /// The live workers.
    pub async fn workers(&self) -> Result<Vec<WorkerView>, Error> {
        self.call("workers", &()).await
    }

    async fn command(&self, route: &str, body: &impl Serialize) -> Result<JobId, Error> {
        match self.call(route, body).await? {
            Response::Job(id) => Ok(id),
            Response::Refused(why) => Err(Error::new(Outcome::Refused, "", why)),
            Response::Internal => Err(Error::new(Outcome::Unknown, "", "unexpected response")),
        }
    }

    async fn call<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &impl Serialize,
    ) -> Result<T, Error> {
        let body = serde_json::to_vec(body).expect("a request is plain data");
        let request = &Request::post_json(format!("/jobs/{route}"), body);
        let attempt = |address: String| async move {
            let response = checked(self.http.send(&address, request).await?, &address)?;
            let body = response.success().await?.bytes(MAX_RESPONSE_BYTES).await?;
            serde_json::from_slice(&body)
                .map_err(|error| Error::new(Outcome::Unknown, &address, error))
        };
        self.nodes.run(Retry::within(self.timeout, RETRY_PAUSE).repeatable(true), attempt).await
    }
}

/// Turns the response of a node without the service into an error that says so.
fn checked(response: http::Response, address: &str) -> Result<http::Response, Error> {
    if response.status() != StatusCode::NOT_FOUND {
        return Ok(response);
    }
    let why =
        "this node does not have the service jobs; `synod up fs jobs` starts a cluster with it";
    Err(Error::new(Outcome::Refused, address, why))
}
