//! `/tasks/files/…`: uploads and downloads of submitted files, and the removal of unused ones.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::middleware::from_fn;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use futures_util::stream::{StreamExt, iter};
use synod_consensus::Outcome;
use synod_http::{refuse, refuse_over_quota};
use synod_io::task::spawn_blocking;
use synod_io::{clock, size};
use synod_tasks_agent::FileSettings;
use synod_tasks_client::api::{DeclareFile, Done, MissingPieces};
use synod_tasks_client::files::{
    DECLARE_ROUTE, DOWNLOAD_ROUTE, Hasher, MAX_FILE_BYTES, MAX_PIECE_BYTES, MIN_PIECE_BYTES,
    PIECE_ROUTE, read_digest, stored_in,
};
use synod_tasks_client::read::{self, Field};
use synod_tasks_core::master::Input;
use synod_tasks_core::{
    App, Digest, FileCommand, FileStore, MAX_KEPT_VERSIONS, Order, PieceId, Registry,
};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::pump::Front;
use crate::request::{Answer, AtMaster, bad, posted, posted_as, respond};

/// Maximum pieces on their way into the log. It bounds memory, and the delay of the master's own writes.
const MAX_PIECES_IN_FLIGHT: usize = 8;
/// Maximum time for the body of a piece.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_PIECES: usize = MAX_FILE_BYTES as usize / MIN_PIECE_BYTES + 1;

struct Uploads {
    limit_bytes: u64,
    unused_ms: u64,
    slots: Semaphore,
}

/// Starts the removal of unused files, and returns the routes.
pub(crate) fn start(front: &Arc<Front>, settings: &FileSettings) -> Router {
    synod_io::task::spawn(collect(front.clone(), settings.unused_ms));
    let slots = Semaphore::new(MAX_PIECES_IN_FLIGHT);
    let uploads =
        Uploads { limit_bytes: settings.stored_bytes, unused_ms: settings.unused_ms, slots };
    Router::new()
        .route(DECLARE_ROUTE, post(declare))
        .route(&format!("{PIECE_ROUTE}/{{file}}"), post(fill))
        // A download may be of any app, so it keeps the need for a right to all of them.
        .route_layer(from_fn(crate::access::require_some))
        .route(DOWNLOAD_ROUTE, post(download))
        .layer(Extension(Arc::new(uploads)))
        .with_state(front.clone())
}

fn unavailable(why: impl std::fmt::Display) -> Response {
    refuse(StatusCode::SERVICE_UNAVAILABLE, why.to_string())
}

async fn store(front: &Front) -> Answer<Arc<FileStore>> {
    let store = front.group.look(|state| state.files().clone()).await;
    store.ok_or_else(|| unavailable("the node is busy or stops"))
}

async fn store_and_registry(front: &Front) -> Answer<(Arc<FileStore>, Arc<Registry>)> {
    let state = front.group.look(|state| (state.files().clone(), state.shared_registry())).await;
    state.ok_or_else(|| unavailable("the node is busy or stops"))
}

async fn write(front: &Front, command: &FileCommand, contents: &[u8]) -> Answer<()> {
    match front.group.write(command.encoded(contents)).await {
        Outcome::Done(()) => Ok(()),
        Outcome::Refused(why) => Err(unavailable(why)),
        Outcome::Unknown => Err(unavailable("the master has changed")),
    }
}

fn read_pieces(pieces: &[(String, u32)]) -> read::Result<Arc<[PieceId]>> {
    let pieces =
        pieces.iter().map(|(digest, bytes)| Ok(PieceId { digest: digest.parse()?, bytes: *bytes }));
    let pieces = pieces.collect::<read::Result<Vec<_>>>()?;
    let is_valid = pieces.len() <= MAX_PIECES
        && pieces.iter().all(|piece| piece.bytes as usize <= MAX_PIECE_BYTES)
        && pieces.iter().map(|piece| u64::from(piece.bytes)).sum::<u64>() <= MAX_FILE_BYTES;
    is_valid.then(|| pieces.into()).ok_or_else(|| "the file or its pieces are too large".into())
}

async fn declare(
    AtMaster(front, _): AtMaster,
    Extension(uploads): Extension<Arc<Uploads>>,
    request: Request,
) -> Answer {
    let DeclareFile { sha256, pieces } = posted_as(request).await?;
    let file: Digest = sha256.parse().map_err(bad)?;
    let pieces = read_pieces(&pieces).map_err(bad)?;
    remove_if_wrong(&front, file, &pieces).await?;
    let (at_ms, limit_bytes) = (clock::stamp_ms(), uploads.limit_bytes);
    let command = FileCommand::Declare { file, pieces, at_ms, limit_bytes };
    let encoded = command.encoded(&[]);
    let admitted = front.group.admit(&encoded, encoded.len()).await;
    let _memory = admitted.map_err(refuse_over_quota)?;
    write(&front, &command, &[]).await?;
    if store(&front).await?.missing(&file).is_none() {
        make_room(&front, file, &command, at_ms.saturating_sub(uploads.unused_ms)).await?;
    }
    let store = store(&front).await?;
    let Some(missing) = store.missing(&file) else {
        let [used, limit] = [store.used_bytes(), limit_bytes].map(size::format);
        let why = format!(
            "it does not fit: submitted files use {used} of {limit}; remove stopped apps with `synod \
             tasks delete`, raise stored_bytes in tasks.toml, or serve the file by HTTP"
        );
        return Err(refuse(StatusCode::CONFLICT, why));
    };
    let missing = Vec::from_iter(missing.iter().map(|piece| piece.digest.to_string()));
    Ok(respond(&MissingPieces { missing }))
}

/// Drops the oldest kept versions of apps and repeats the declaration of `file`, if that makes it fit.
/// Files that were uploaded since `before_ms` stay.
async fn make_room(
    front: &Arc<Front>,
    file: Digest,
    declaration: &FileCommand,
    before_ms: u64,
) -> Answer<()> {
    let (store, registry) = store_and_registry(front).await?;
    let trial = declaration.clone();
    let plan = spawn_blocking(move || {
        let depth = (0..=MAX_KEPT_VERSIONS).rev().find(|depth| {
            let mut after = (*store).clone();
            let commands = unused(&store, &registry, *depth, before_ms).into_iter();
            commands.chain([trial.clone()]).for_each(|command| after.apply(command, &[]));
            after.missing(&file).is_some()
        })?;
        let apps = registry
            .apps
            .values()
            .filter(|app| files_of(app, depth) != files_of(app, MAX_KEPT_VERSIONS));
        Some(Vec::from_iter(apps.map(|app| (app.spec.name.clone(), depth))))
    });
    let Some(plan) = plan.await.map_err(unavailable)? else { return Ok(()) };
    for (name, depth) in plan {
        tracing::warn!(app = %name, kept = depth, "earlier versions are dropped to make room for an upload");
        // After a failure, the app's files stay, and the upload is refused.
        front.ask(|reply| Input::Order(reply, Order::KeepVersions(name, depth))).await;
    }

    // A rollback may have come first, so the files to remove are found again.
    let (store, registry) = store_and_registry(front).await?;
    let removals = spawn_blocking(move || unused(&store, &registry, MAX_KEPT_VERSIONS, before_ms));
    for removal in removals.await.map_err(unavailable)? {
        write(front, &removal, &[]).await?;
    }
    write(front, declaration, &[]).await
}

/// Removes an earlier declaration of `file` with other pieces, unless those add up to the file.
async fn remove_if_wrong(front: &Front, file: Digest, pieces: &[PieceId]) -> Answer<()> {
    let store = store(front).await?;
    let Some(removal) = store.removal_if_different(file, pieces) else { return Ok(()) };
    let digest = read_aside(move || {
        let mut hasher = Hasher::default();
        store.pieces(&file)?.iter().for_each(|(_, piece)| hasher.update(&piece.read()));
        Some(hasher.finish())
    });
    if digest.await.map_err(unavailable)? == Some(file) {
        return Ok(());
    }
    write(front, &removal, &[]).await
}

/// Runs `read` on a thread that may block. A piece whose file cannot be read panics, so that a
/// snapshot fails. Here that must fail only the request.
async fn read_aside<T: Send + 'static>(
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, &'static str> {
    let read = spawn_blocking(move || synod_io::panic::tolerate(AssertUnwindSafe(read)).ok());
    read.await.ok().flatten().ok_or("a piece of the file cannot be read; see the node's log")
}

async fn fill(
    AtMaster(front, _): AtMaster,
    Extension(uploads): Extension<Arc<Uploads>>,
    Path(file): Path<String>,
    body: Body,
) -> Answer {
    let file: Digest = file.parse().map_err(bad)?;
    let _slot = uploads.slots.acquire().await;
    let contents = timeout(BODY_TIMEOUT, to_bytes(body, MAX_PIECE_BYTES)).await;
    let contents = contents.map_err(unavailable)?.map_err(bad)?;
    let piece = PieceId { digest: Hasher::digest(&contents), bytes: contents.len() as u32 };
    let command = FileCommand::Fill { file: Some(file), piece, at_ms: clock::stamp_ms() };
    write(&front, &command, &contents).await?;
    Ok(respond(&Done {}))
}

/// Any node that has the file sends it. Only the master responds with 404, because a follower may be behind.
async fn download(State(front): State<Arc<Front>>, request: Request) -> Answer {
    let (_, body) = posted(request).await?;
    let file = read_digest(Field("sha256", &body["sha256"])).map_err(bad)?;
    let is_leading = *front.leading.borrow();
    let Some(pieces) = store(&front).await?.pieces(&file) else {
        return Err(match is_leading {
            true => refuse(StatusCode::NOT_FOUND, "the cluster does not have this file"),
            false => unavailable("this node does not have the file"),
        });
    };
    let length = [(CONTENT_LENGTH, pieces.iter().map(|(bytes, _)| u64::from(*bytes)).sum::<u64>())];
    let body = Body::from_stream(iter(pieces).then(|(_, piece)| read_aside(move || piece.read())));
    Ok(([(CONTENT_TYPE, "application/octet-stream")], length, body).into_response())
}

/// While this node leads, removes the files that no kept version of an app refers to and that nobody has
/// uploaded for `unused_ms`. A client declares its files just before it submits an app, which voids a
/// removal that is on its way.
async fn collect(front: Arc<Front>, unused_ms: u64) {
    loop {
        sleep(Duration::from_millis(unused_ms / 4)).await;
        if !*front.leading.borrow() {
            continue;
        }
        let state = store_and_registry(&front).await.ok();
        let Some((store, registry)) = state.filter(|(store, _)| store.used_bytes() > 0) else {
            continue;
        };
        let before_ms = clock::History::now().settled_ms().saturating_sub(unused_ms);
        let removals =
            spawn_blocking(move || unused(&store, &registry, MAX_KEPT_VERSIONS, before_ms)).await;
        for removal in removals.unwrap_or_default() {
            if write(&front, &removal, &[]).await.is_err() {
                break;
            }
        }
    }
}

/// The files that an app needs if it keeps `depth` earlier versions.
fn files_of(app: &App, depth: usize) -> BTreeSet<Digest> {
    app.specs(depth).flat_map(|spec| stored_in(&spec.json)).collect()
}

fn unused(
    store: &FileStore,
    registry: &Registry,
    depth: usize,
    before_ms: u64,
) -> Vec<FileCommand> {
    let apps = registry.apps.values().filter(|app| !app.is_finished_run());
    let needed: BTreeSet<_> = apps.flat_map(|app| files_of(app, depth)).collect();
    let files =
        store.files().filter(|(file, used_ms)| *used_ms < before_ms && !needed.contains(file));
    files.map(|(file, used_ms)| FileCommand::Remove { file, used_ms }).collect()
}
