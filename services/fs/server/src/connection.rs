//! Serves one connection of a client or another chunk server, and dispatches its requests.
//!
//! Next: `master.rs` for commands and queries, `push.rs` and `rounds.rs` for the bytes of a write,
//! and `reader.rs` and `store.rs` for those of a read. `Node::answer` is the table.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{self, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use hyper::upgrade::Upgraded;
use synod_fs_client::wire::{
    Authorization, Connection, Declined, HELLO, IDLE, PROTOCOL, Request, TIMEOUT, Welcome, within,
};
use synod_fs_namespace::chunks::{Fault, Handle, MAX_PIECE_BYTES, Stamp, WriteError};
use synod_fs_namespace::disks::DiskQuery;
use synod_fs_namespace::inode::{InodeAnswer, InodeQuery, SessionId};
use synod_fs_namespace::objects::ObjectQuery;
use synod_fs_namespace::{Answer, Path, Query};
use synod_http::{BufferCharge, Buffers, Caller, RequestContext, agree_on_upgrade, refuse};
use synod_net::hello::Version;
use synod_net::http::founding;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use crate::master::Answered;
use crate::permit::{FS, authorize_by_path, is_unrestricted};
use crate::server::Node;
use crate::storage::Visitor;

/// The memory that is reserved for a page of a listing until its size is known.
const PAGE_BYTES: usize = 1 << 20;
/// Requests up to this size are not counted, so that an idle connection holds no buffers.
const SMALL_REQUEST_BYTES: usize = 32 << 10;
/// Time for which a response waits for room in the service's buffers.
const ROOM_TIMEOUT: Duration = Duration::from_millis(200);

/// The other end of a connection.
pub(crate) enum Requester {
    /// The caller of a member, which knows the users.
    Caller(Caller),
    /// The caller of a storage node's disk.
    Visitor(Visitor),
}

pub(crate) async fn upgrade(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    request: extract::Request,
) -> Response {
    node.upgrade(Requester::Caller(caller), request)
}

/// Whether the reply to `request` comes from the master, and so may be [`Declined`].
fn is_for_master(request: &Request) -> bool {
    matches!(
        request,
        Request::Command(_) | Request::Query(_) | Request::StaleQuery(_) | Request::Authorize(_)
    )
}

fn is_report(request: &Request) -> bool {
    matches!(request, Request::Query(Query::Disk(DiskQuery::Report(_))))
}

fn is_listing(query: &Query) -> bool {
    match query {
        Query::Inode(InodeQuery::Object(query)) => matches!(
            **query,
            ObjectQuery::List(..) | ObjectQuery::Uploads(..) | ObjectQuery::Upload(_, _, true)
        ),
        Query::Inode(query) => matches!(query, InodeQuery::Entries(..) | InodeQuery::Quotas(_)),
        query => matches!(
            query,
            Query::Entries(..) | Query::Trash(..) | Query::Disk(DiskQuery::Check(..))
        ),
    }
}

/// Counts a response that is about to be built. A storage node has no `buffers`.
async fn reserve(buffers: Option<&Buffers>, bytes: usize) -> Option<BufferCharge> {
    // The client may be S3 or WebHDFS, which holds the same buffers until it has this response. The wait
    // must therefore end. The caller's semaphore bounds the excess.
    let buffers = buffers?;
    Some(
        timeout(ROOM_TIMEOUT, buffers.reserve(bytes))
            .await
            .unwrap_or_else(|_| buffers.charge(bytes)),
    )
}

impl Node {
    pub(crate) fn upgrade(self: Arc<Self>, from: Requester, request: extract::Request) -> Response {
        let users = "clients of the file system; WebHDFS is at /webhdfs/v1/";
        let (version, headers) = match agree_on_upgrade(request.headers(), PROTOCOL, HELLO, users) {
            Ok(agreed) => agreed,
            Err(refusal) => return refusal,
        };
        let own = (self.disk.store().founding)().map(|id| id.0);
        let mut named = HeaderMap::new();
        founding::write(own, &mut named);
        if own.zip(founding::read(request.headers())).is_some_and(|(own, other)| own != other) {
            let why = "this chunk server belongs to another founding of the cluster";
            return (named, refuse(StatusCode::SERVICE_UNAVAILABLE, why)).into_response();
        }
        let Some(permit) = self.connections.admit() else {
            let why = "all connections of the file system are taken";
            return refuse(StatusCode::SERVICE_UNAVAILABLE, why);
        };
        let context = request.extensions().get::<RequestContext>();
        let buffers = context.map(|context| context.buffers().clone());
        let refusal = || context.map(|context| context.refusal_for_restore(FS, request.headers()));
        if let Some(why) = refusal().and_then(FutureExt::now_or_never) {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, why);
        }
        // A joining node accepts connections before it knows of the restore.
        let unrestored = refusal();
        synod_http::serve_upgraded(request, move |upgraded| async move {
            let served = tokio::select! {
                biased;
                Some(why) = OptionFuture::from(unrestored) => Err(io::Error::other(why)),
                served = self.serve(upgraded, version, from, permit, buffers.as_ref()) => served,
            };
            if let Err(error) = served {
                tracing::debug!(%error, "a connection of the file system has ended");
            }
        });
        (StatusCode::SWITCHING_PROTOCOLS, headers, named).into_response()
    }

    async fn serve(
        self: Arc<Self>,
        upgraded: Upgraded,
        version: Version,
        mut from: Requester,
        permit: OwnedSemaphorePermit,
        buffers: Option<&Buffers>,
    ) -> io::Result<()> {
        let mut charge = buffers.map(|buffers| buffers.charge(0));
        let mut permit = Some(permit);
        let stream = synod_net::http::upgraded(upgraded)?;
        let mut connection = Connection::new(stream, version);
        let mut stopping = self.connections.closing();
        let welcome = Welcome { cluster: self.cluster.0, node: self.id, leader: self.leader() };
        connection.send_welcome(&welcome).await?;
        // The report of a disk can list far more chunks than any request of a user has elements.
        let is_node = matches!(&from, Requester::Caller(caller) if caller.is_trusted_as_node());
        let mut largest_bytes = 0;
        let mut session = None;
        loop {
            let receive = async {
                // The connection's buffer keeps the size of its largest request.
                largest_bytes = connection.next_bytes().await?.max(largest_bytes);
                if let Some(charge) = &mut charge {
                    charge.set(largest_bytes.saturating_sub(SMALL_REQUEST_BYTES));
                }
                if is_node {
                    connection.receive().await
                } else {
                    connection.receive_from_user().await
                }
            };
            let request = tokio::select! {
                request = within(IDLE, receive) => request?,
                _ = stopping.wait_for(|stopping| *stopping) => return Ok(()),
            };
            if let Request::InSession(id) = request {
                session = Some(id);
                continue;
            }
            if let Requester::Caller(caller) = &mut from {
                // A connection can outlive the rights with which it was opened.
                caller.refresh();
                // Every disk stays connected to the leader, and must not crowd out the clients.
                permit.take_if(|_| {
                    is_report(&request) && authorize_by_path(caller, &request).is_ok()
                });
            }
            let admit = self.admit(&from, request, session.take(), buffers, &mut connection);
            within(2 * IDLE, admit).await?;
            buffers.into_iter().for_each(Buffers::progress);
        }
    }

    /// Answers a request if its caller is authorized.
    async fn admit(
        &self,
        from: &Requester,
        request: Request,
        session: Option<SessionId>,
        buffers: Option<&Buffers>,
        to: &mut Connection,
    ) -> io::Result<()> {
        let (request, path) = match request {
            Request::Within(path, inner) => {
                (synod_codec::decode(&inner).map_err(io::Error::other)?, Some(path))
            }
            request => (request, None),
        };
        match (self.authorize(from, &request, path).await?, request) {
            (Authorization::Allowed | Authorization::Unrestricted, request) => {
                self.answer(from, request, session, buffers, to).await
            }
            (Authorization::Denied(why), _) => to.deny(&why).await,
            // The client's chunk or lease is outdated. After each of these answers it tries again.
            (_, Request::Read(..)) => to.send(&Err::<u64, _>(Fault::Busy)).await,
            (_, Request::Write(..)) => to.send(&Err::<u32, _>(WriteError::LeaseOver)).await,
            _ => self.redirect(to).await,
        }
    }

    async fn authorize(
        &self,
        from: &Requester,
        request: &Request,
        path: Option<Path>,
    ) -> io::Result<Authorization> {
        match (from, self.master.local()) {
            (Requester::Caller(caller), Some(master)) => {
                Ok(master.authorize(caller, request, path).await)
            }
            (Requester::Caller(_), None) => Err(io::Error::other("a disk cannot check a caller")),
            // A disk only names the leader, which makes its own check.
            (Requester::Visitor(_), _) if is_for_master(request) => Ok(Authorization::Allowed),
            (Requester::Visitor(visitor), _) => visitor
                .authorize(self.client.links(), request, path)
                .await
                .map_err(io::Error::other),
        }
    }

    async fn redirect(&self, to: &mut Connection) -> io::Result<()> {
        to.send(&Err::<(), _>(Declined::NotLeader(self.leader()))).await
    }

    async fn answer(
        &self,
        from: &Requester,
        request: Request,
        session: Option<SessionId>,
        buffers: Option<&Buffers>,
        to: &mut Connection,
    ) -> io::Result<()> {
        let member = match from {
            Requester::Caller(caller) => self.master.local().map(|master| (master, caller)),
            Requester::Visitor(_) => None,
        };
        match (request, member) {
            (request, Some((master, _)))
                if is_for_master(&request) && master.check_fault().is_err() =>
            {
                self.redirect(to).await
            }
            (Request::Command(command), Some((master, caller))) => {
                crate::publishing::audit(caller, &command);
                to.reply_to_command(master.command_in(session, command).await).await
            }
            // A denial of the first step would leave a line in the audit log for each upload.
            (Request::Query(Query::Inode(InodeQuery::MayStage)), Some((_, caller)))
                if !is_unrestricted(caller) =>
            {
                let answer: Answered = Ok(Answer::Inode(Ok(InodeAnswer::MayStage(false).into())));
                to.send(&Ok::<_, Declined>(answer)).await
            }
            (Request::Query(query), Some((master, _))) if is_listing(&query) => {
                self.list(async { Connection::frame(&master.query(query).await) }, buffers, to)
                    .await
            }
            (Request::StaleQuery(query), Some((master, _))) if is_listing(&query) => {
                self.list(
                    async { Connection::frame(&master.stale_query(query).await) },
                    buffers,
                    to,
                )
                .await
            }
            (Request::Query(query), Some((master, _))) => to.send(&master.query(query).await).await,
            (Request::StaleQuery(query), Some((master, _))) => {
                to.send(&master.stale_query(query).await).await
            }
            (Request::Authorize(inquiry), Some((master, caller))) => {
                let (own_ip, _) = to.local_ip()?;
                to.send(&master.answer_inquiry(caller, *inquiry, own_ip).await).await
            }
            (
                Request::Command(_)
                | Request::Query(_)
                | Request::StaleQuery(_)
                | Request::Authorize(_),
                None,
            ) => self.redirect(to).await,
            (Request::Push(push), _) => self.pushes.receive(push, to, &self.master).await,
            (Request::Write(lease, write), _) => {
                to.send(&self.rounds.write(lease, write).await).await
            }
            (Request::Prepare(mutation), _) => to.send(&self.rounds.prepare(mutation).await).await,
            (Request::Read(handle, stamp, range), _) => {
                self.read(handle, stamp, range, buffers, to).await
            }
            (Request::DiskSpace, _) => {
                let space = self.disk.run(|store| store.space.measure()).await;
                to.send(&space.map(|space| self.standing.within_capacity(space))).await
            }
            (Request::Within(..) | Request::InSession(_), _) => {
                Err(io::Error::other("this request cannot be within a path"))
            }
        }
    }

    async fn list(
        &self,
        page: impl Future<Output = Vec<u8>>,
        buffers: Option<&Buffers>,
        to: &mut Connection,
    ) -> io::Result<()> {
        let turn = self.connections.listing_turn().await;
        let mut charge = reserve(buffers, PAGE_BYTES).await;
        let page = page.await;
        if let Some(charge) = &mut charge {
            charge.set(page.len());
        }

        // A client that does not read keeps its charge, but not the turn.
        drop(turn);
        to.send_bytes(&page).await
    }

    async fn read(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
        buffers: Option<&Buffers>,
        to: &mut Connection,
    ) -> io::Result<()> {
        let length = range.len() as u32;
        if length > MAX_PIECE_BYTES {
            return to.send(&Err::<u64, _>(Fault::Invalid)).await;
        }
        let _memory = self.reader.reserve(stamp, length).await;
        let _charge = reserve(buffers, length as usize).await;
        let read = self.reader.read(handle, stamp, range).await;
        // Other reads wait for this memory, so a client that does not read gets little time.
        let checksum = read.as_ref().map(|(checksum, _)| checksum);
        within(TIMEOUT, to.send(&checksum)).await?;
        let Ok((_, bytes)) = read else { return Ok(()) };
        within(TIMEOUT, to.send_bytes(&bytes)).await
    }
}
