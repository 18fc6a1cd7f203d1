//! The routes of the console's page that WebHDFS lacks: buckets, links, the trash and the disks. Each needs
//! the permission of the request that it stands for.

mod buckets;
mod link;

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use synod_fs_client::buckets::CONSOLE_ROUTE;
use synod_fs_client::wire::Request;
use synod_fs_client::{Client, Error, Refusal, check_visible};
use synod_fs_namespace::chunks::RequestId;
use synod_fs_namespace::disks::DiskQuery;
use synod_fs_namespace::inode::Op;
use synod_fs_namespace::objects::{BUCKET_MODE, DEFAULT_ROOT, check_bucket_name};
use synod_fs_namespace::{Access, Change, Command, Namespace, Path, Query};
use synod_http::{Caller, Denial, RequestContext, Security, refuse};
use synod_io::task::spawn_blocking;

use crate::master::Master;
use crate::permit::authorize_by_path;

/// The number of deletions on a page of the trash.
const PAGE_DELETIONS: usize = 50;
/// The id in a command that is only checked for its permissions.
const UNSENT: RequestId = RequestId { session: 0, number: 0 };

pub(crate) struct Console {
    pub(crate) master: Arc<Master>,
    pub(crate) client: Client,
    pub(crate) s3: S3,
}

/// The part of the table `[s3]` that the console needs.
#[derive(Deserialize)]
pub(crate) struct S3 {
    /// The directory that holds the buckets.
    #[serde(default = "default_root")]
    pub(crate) root: Path,
    access_key: Option<String>,
    secret_key: Option<String>,
}

fn default_root() -> Path {
    DEFAULT_ROOT.parse().expect("the default root is a path")
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Call {
    Settings,
    Buckets,
    MakeBucket(String),
    Link(link::Link),
    Trash(TrashPage),
    Undelete { path: Path, number: u64, to: Path },
    Disks,
}

/// Selects deletions at or below `path`, the newest first.
#[derive(Deserialize)]
struct TrashPage {
    path: Path,
    /// A text that their paths contain.
    #[serde(default)]
    contains: String,
    /// The number of the last deletion on the previous page.
    before: Option<u64>,
}

impl TrashPage {
    fn read(&self, state: &Namespace) -> Value {
        let matching = state.deletions().filter(|(_, path)| {
            path.starts_with(&self.path) && path.as_str().contains(self.contains.as_str())
        });
        let mut count = 0_usize;
        let mut newest = Vec::new();
        let mut has_more = false;
        for (number, path) in matching {
            count += 1;
            if self.before.is_some_and(|before| number >= before) {
                continue;
            }
            if newest.len() == PAGE_DELETIONS {
                has_more = true;
            } else if let Some((status, age_ms)) = state.deletion(number) {
                newest.push(json!({
                    "number": number,
                    "path": path,
                    "is_folder": status.is_directory(),
                    "length": status.size,
                    "modified_ms": status.modified_ms,
                    "age_ms": age_ms,
                }));
            }
        }
        json!({ "count": count, "newest": newest, "has_more": has_more })
    }
}

/// The response to a call that has failed.
struct Failure(Box<Response>);

impl Failure {
    fn invalid(why: impl std::fmt::Display) -> Self {
        Self(refuse(StatusCode::BAD_REQUEST, why).into())
    }
}

impl From<Denial> for Failure {
    fn from(denial: Denial) -> Self {
        Self(denial.into_response().into())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let status = match error {
            Error::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            Error::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
            _ => StatusCode::CONFLICT,
        };
        Self(refuse(status, error).into())
    }
}

pub(crate) fn routes(console: Console) -> Router {
    Router::new().route(CONSOLE_ROUTE, post(serve)).with_state(Arc::new(console))
}

async fn serve(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    Extension(context): Extension<RequestContext>,
    body: Bytes,
) -> Response {
    match console.answer(&caller, context.server().security(), &body).await {
        Ok(answer) => {
            ([(header::CONTENT_TYPE, "application/json")], answer.to_string()).into_response()
        }
        Err(Failure(response)) => *response,
    }
}

impl Console {
    async fn answer(
        &self,
        caller: &Caller,
        security: &Security,
        body: &[u8],
    ) -> Result<Value, Failure> {
        let may_ask = |query| authorize_by_path(caller, &Request::Query(query));
        Ok(match serde_json::from_slice(body).map_err(Failure::invalid)? {
            Call::Settings => {
                may_ask(Query::Servers)?;
                json!({ "root": self.s3.root, "has_tls": security.tls_mode().is_some() })
            }
            Call::Buckets => {
                may_ask(Query::Servers)?;
                json!(self.buckets(caller).await?)
            }
            Call::MakeBucket(name) => self.make_bucket(caller, &name).await?,
            Call::Link(link) => {
                // This query needs the right to read. The right to write suffices for a status.
                may_ask(Query::Usage(link.path.clone()))?;
                self.link(caller, security, &link).await?
            }
            Call::Trash(page) => {
                may_ask(Query::Trash(page.path.clone(), 0))?;
                self.trash(page).await?
            }
            Call::Undelete { path, number, to } => {
                check_visible(&to).map_err(Failure::invalid)?;
                let op = Op::Undelete { path, number, to };
                authorize_by_path(
                    caller,
                    &Request::Command(Command::Inode(UNSENT, None, op.clone())),
                )?;
                match self.client.perform(op).await {
                    Err(Error::Refused(Refusal::Exists)) => json!({ "is_taken": true }),
                    // Further inodes are those whose names are taken again.
                    restored => json!({ "is_partial": restored?.stats.len() > 1 }),
                }
            }
            Call::Disks => {
                may_ask(Query::Disk(DiskQuery::Space))?;
                self.disks().await?
            }
        })
    }

    /// Makes a private bucket. A name that is taken is refused.
    async fn make_bucket(&self, caller: &Caller, name: &str) -> Result<Value, Failure> {
        check_bucket_name(name).map_err(Failure::invalid)?;
        let path = self.s3.root.join(name).map_err(Failure::invalid)?;
        let owner = caller.name().unwrap_or("console");
        let change = Change::MakeDirectory(Access::new(owner, BUCKET_MODE));
        authorize_by_path(
            caller,
            &Request::Command(Command::Change(UNSENT, path.clone(), change)),
        )?;

        self.client.make_bucket(&path, owner).await?;
        Ok(Value::Null)
    }

    /// Searches this node's copy of the state, so that only one page is ever held in memory.
    async fn trash(&self, page: TrashPage) -> Result<Value, Error> {
        let unavailable = || Error::Unavailable("the trash cannot be read now".into());
        self.master.catch_up().await.map_err(|_| unavailable())?;
        let state = self.master.group.look(Namespace::clone).await.ok_or_else(unavailable)?;
        spawn_blocking(move || page.read(&state)).await.map_err(|_| unavailable())
    }

    async fn disks(&self) -> Result<Value, Error> {
        let servers = self.client.space().await?.servers.into_iter();
        let disks = servers.map(|(id, disk)| {
            json!({
                "id": id.0,
                "is_member": !disk.is_disk,
                "address": disk.server.address,
                "state": disk.server.state(Some(disk.state)),
                "chunks": disk.load.chunks,
                "used_bytes": disk.load.bytes,
                "available_bytes": disk.available_bytes,
                "damaged": disk.damaged,
            })
        });
        Ok(disks.collect())
    }
}
