//! Serves one connection of a client or another chunk server, and dispatches its requests.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use axum::Extension;
use axum::extract::{self, State};
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, UPGRADE};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hyper::upgrade::OnUpgrade;
use synod_chunks::{Fault, Handle, MAX_PIECE_BYTES, Stamp, WriteError};
use synod_files::wire::{Connection, Declined, Hello, IDLE, PROTOCOL, Request, TIMEOUT, within};
use synod_node::{Caller, refuse};

use crate::permit::Verdict;
use crate::server::Node;

pub(crate) async fn upgrade(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    request: extract::Request,
) -> Response {
    let headers = [(CONNECTION, "upgrade"), (UPGRADE, PROTOCOL)];
    if request.headers().get(UPGRADE).is_none_or(|protocol| protocol != PROTOCOL) {
        let why = format!("this is for clients that speak {PROTOCOL}; WebHDFS is at /webhdfs/v1/");
        return (headers, refuse(StatusCode::UPGRADE_REQUIRED, why)).into_response();
    }
    let Ok(permit) = node.connections.clone().try_acquire_owned() else {
        return refuse(
            StatusCode::SERVICE_UNAVAILABLE,
            "all connections of the file system are taken",
        );
    };
    let upgraded = hyper::upgrade::on(request);
    tokio::spawn(async move {
        if let Err(error) = node.serve(upgraded, caller).await {
            tracing::debug!(%error, "a connection of the file system has ended");
        }
        drop(permit);
    });
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}

impl Node {
    async fn serve(self: Arc<Self>, upgraded: OnUpgrade, mut caller: Caller) -> io::Result<()> {
        let stream = synod_net::http::upgraded(upgraded.await.map_err(io::Error::other)?)?;
        let (mut connection, mut stopping) = (Connection::from(stream), self.stopping.subscribe());
        connection
            .send(&Hello { cluster: self.cluster.0, node: self.id, leader: self.master.leader() })
            .await?;
        loop {
            let request = tokio::select! {
                request = within(IDLE, connection.receive()) => request?,
                _ = stopping.wait_for(|stopping| *stopping) => return Ok(()),
            };
            caller.refresh();
            within(2 * IDLE, self.admit(&caller, request, &mut connection)).await?;
        }
    }

    /// Answers a request if its caller is authorized.
    async fn admit(
        self: &Arc<Self>,
        caller: &Caller,
        request: Request,
        to: &mut Connection,
    ) -> io::Result<()> {
        let (request, path) = match request {
            Request::Within(path, inner) => {
                (synod_codec::decode(&inner).map_err(io::Error::other)?, Some(path))
            }
            request => (request, None),
        };
        match (self.authorize(caller, &request, path).await, request) {
            (Verdict::Allowed, request) => self.answer(request, to).await,
            (Verdict::Denied(denial), _) => to.deny(&denial.to_string()).await,
            (Verdict::Outdated, Request::Read(..)) => to.send(&Err::<u64, _>(Fault::Busy)).await,
            (Verdict::Outdated, Request::Write(..)) => {
                to.send(&Err::<u32, _>(WriteError::LeaseOver)).await
            }
            (Verdict::Outdated, _) => {
                to.send(&Err::<(), _>(Declined::NotLeader(self.master.leader()))).await
            }
        }
    }

    async fn answer(self: &Arc<Self>, request: Request, to: &mut Connection) -> io::Result<()> {
        match request {
            Request::Command(command) => to.send(&self.master.command(command).await).await,
            Request::Query(query) => to.send(&self.master.query(query).await).await,
            Request::StaleQuery(query) => to.send(&self.master.stale_query(query).await).await,
            Request::Push(push) => self.receive_push(push, to).await,
            Request::Write(lease, write) => to.send(&self.write(lease, write).await).await,
            Request::Prepare(mutation) => to.send(&self.prepare(mutation).await).await,
            Request::Read(handle, stamp, range) => self.read(handle, stamp, range, to).await,
            Request::DiskSpace => to.send(&self.on_disk(|store| store.space.measure()).await).await,
            Request::Within(..) => Err(io::Error::other("a request is within two paths")),
        }
    }

    async fn read(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
        to: &mut Connection,
    ) -> io::Result<()> {
        let length = range.len() as u32;
        if length > MAX_PIECE_BYTES {
            return to.send(&Err::<u64, _>(Fault::Invalid)).await;
        }
        let _memory = self.reading.acquire_many(length).await;
        let with_checksum = |bytes: Bytes| (synod_codec::hash(&bytes), bytes);
        let read = if stamp.is_logged() {
            self.read_logged(handle, stamp, range).await.map(with_checksum)
        } else {
            self.on_disk(move |store| store.read(handle, stamp, range).map(with_checksum)).await
        };
        to.send(&read.as_ref().map(|(checksum, _)| checksum)).await?;
        let Ok((_, bytes)) = read else { return Ok(()) };
        within(TIMEOUT, to.send_bytes(&bytes)).await
    }

    /// Reads a chunk that began in the master's state, and may have moved to disks since.
    async fn read_logged(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
        if let Some(contents) = self.master.logged(handle, stamp).await {
            return Ok(padded(&contents, &range));
        }
        let part = range.clone();
        let stored = self.on_disk(move |store| store.read_if_current(handle, stamp, part)).await;
        if stored.is_err()
            && self.master.catch_up().await.is_ok()
            && let Some(contents) = self.master.logged(handle, stamp).await
        {
            return Ok(padded(&contents, &range));
        }
        stored
    }
}

/// A range of `contents`, with zeros beyond their end.
fn padded(contents: &[u8], range: &Range<u32>) -> Bytes {
    let rest = contents.get(range.start as usize..).unwrap_or_default();
    let mut bytes = rest[..rest.len().min(range.len())].to_vec();
    bytes.resize(range.len(), 0);
    bytes.into()
}
