//! A view is a frozen copy of the namespace that one node keeps in memory for a backup.
//!
//! The copy shares its tables with the live state, so it takes constant time and writes nothing.
//! Unlike a snapshot, it does not keep chunks from being overwritten or freed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, post};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::StateMachine;
use synod_error::ErrorMessage;
use synod_fs_client::Error;
use synod_fs_namespace::inode::InodeQuery;
use synod_fs_namespace::{Answer, Namespace, Path, Query};
use synod_http::backup::PERMISSION;
use synod_http::{Caller, refuse};
use synod_io::sync::lock;
use synod_io::{random, task};
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::Done;
use crate::master::{Answered, Master};
use crate::permit::is_unrestricted;

pub(crate) const ROUTE: &str = "/fs/backup";

/// Maximum number of views on a node. Each keeps the entries that have changed since it was made.
const MAX_VIEWS: usize = 4;
/// Time without a call after which a view is dropped, as after a killed backup.
const EXPIRY: Duration = Duration::from_secs(600);
/// Interval between the calls that keep a view open while a large file is read.
const RENEWAL: Duration = Duration::from_secs(60);
/// Time for which the client reuses a connection.
const IDLE: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 16 << 20;
/// Maximum bytes of a request outside its names.
const MAX_DENSE_BYTES: usize = 64 << 10;

/// A request is the id that the client chose for its view, and a call. Each can be repeated.
#[derive(Serialize, Deserialize)]
enum Call {
    Open,
    Query(Box<Query>),
    Close,
}

struct Views {
    master: Arc<Master>,
    /// Each state, with the time of its last use.
    open: Mutex<BTreeMap<u64, (Namespace, Instant)>>,
}

pub(crate) fn route(master: Arc<Master>) -> MethodRouter {
    post(serve).with_state(Arc::new(Views { master, open: Mutex::default() }))
}

async fn serve(
    State(views): State<Arc<Views>>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Response {
    // Without TLS, a node with a schedule is anonymous. The etcd API's login denies backups to such
    // callers, but leaves them all files.
    let has_open_files = caller.name().is_none() && is_unrestricted(&caller);
    if !has_open_files && let Err(denial) = caller.may(PERMISSION) {
        return denial.into_response();
    }
    if let Err(error) = synod_codec::check_density::<(u64, Call)>(&body, MAX_DENSE_BYTES) {
        return refuse(StatusCode::BAD_REQUEST, error);
    }
    let answer = match synod_codec::decode::<(u64, Call)>(&body) {
        Ok((id, Call::Open)) => views.open(id).await.map(|()| Vec::new()),
        // Other queries can walk the whole tree, which would block the node's HTTP server.
        Ok((id, Call::Query(query))) if matches!(*query, Query::Inode(_) | Query::Chunks(..)) => {
            views.query(id, &query)
        }
        Ok((id, Call::Close)) => {
            lock(&views.open).remove(&id);
            Ok(Vec::new())
        }
        _ => return refuse(StatusCode::BAD_REQUEST, "the body is no request of a backup"),
    };
    match answer {
        Ok(bytes) => bytes.into_response(),
        Err(why) => refuse(StatusCode::SERVICE_UNAVAILABLE, why),
    }
}

impl Views {
    async fn open(self: Arc<Self>, id: u64) -> Result<(), &'static str> {
        let log = self.master.group.status().log;
        if log.members.is_arbiter(log.node) {
            return Err("an arbiter has no files");
        }
        // The view must hold every change that was acknowledged before the backup began.
        self.master.catch_up().await.map_err(|_| "the file system's leader does not answer")?;
        let state = self.master.group.look(Namespace::clone).await.ok_or("the node is busy")?;

        let mut open = lock(&self.open);
        if open.len() >= MAX_VIEWS {
            return Err("too many backups are running; try again");
        }
        if open.insert(id, (state, Instant::now())).is_none() {
            task::spawn(self.clone().expire(id));
        }
        Ok(())
    }

    async fn expire(self: Arc<Self>, id: u64) {
        while lock(&self.open).get(&id).is_some_and(|(_, used_at)| used_at.elapsed() < EXPIRY) {
            sleep(RENEWAL).await;
        }
        lock(&self.open).remove(&id);
    }

    fn query(&self, id: u64, query: &Query) -> Result<Vec<u8>, &'static str> {
        let mut open = lock(&self.open);
        let (state, used_at) =
            open.get_mut(&id).ok_or("the node has restarted, or the backup has stalled")?;
        *used_at = Instant::now();
        Ok(synod_codec::to_vec(&state.read(query)))
    }
}

pub(super) struct View {
    remote: Remote,
    renewals: JoinHandle<()>,
}

#[derive(Clone)]
struct Remote {
    http: Client,
    address: String,
    id: u64,
}

impl View {
    /// Opens a view on the first of `nodes` that can provide one.
    pub(super) async fn open(nodes: &[String], timeout: Duration) -> Result<Self, ErrorMessage> {
        let http =
            Client::new(Connector::current(), Timeouts::new(timeout, timeout).keep_idle(IDLE));
        let mut whys = Vec::new();
        for address in nodes {
            let remote = Remote { http: http.clone(), address: address.clone(), id: random::u64() };
            match remote.call(Call::Open).await {
                Ok(_) => return Ok(Self { renewals: task::spawn(remote.clone().renew()), remote }),
                Err(error) => whys.push(error.to_string()),
            }
        }
        Err(whys.join("; ").into())
    }

    pub(super) async fn query(&self, query: Query) -> Done<Answer> {
        let bytes = self.remote.call(Call::Query(query.into())).await;
        let bytes = bytes.map_err(|error| Error::Unavailable(error.to_string()))?;
        Ok(synod_codec::decode::<Answered>(&bytes).map_err(|_| Error::unexpected())??)
    }

    pub(super) async fn close(&self) {
        self.renewals.abort();
        // After a failure the view expires.
        self.remote.call(Call::Close).await.ok();
    }
}

impl Remote {
    async fn call(&self, call: Call) -> Result<Bytes, synod_net::Error> {
        let request = Request::post(ROUTE, synod_codec::to_vec(&(self.id, call)));

        // The node may have closed a reused connection.
        let response = match self.http.send(&self.address, &request).await {
            Ok(response) => response,
            Err(_) => self.http.send(&self.address, &request).await?,
        };
        response.success().await?.bytes(MAX_ANSWER_BYTES).await
    }

    async fn renew(self) {
        loop {
            sleep(RENEWAL).await;
            // The walk's next query reports a view that is gone.
            self.call(Call::Query(Query::Inode(InodeQuery::Stat((&Path::root()).into())).into()))
                .await
                .ok();
        }
    }
}
