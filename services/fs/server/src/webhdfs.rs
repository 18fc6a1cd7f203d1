//! WebHDFS, the REST protocol of Hadoop, on a [`Client`] of the file system.
//!
//! Every node is both name node and data node. `call` reads a request, `permit` checks it, the table
//! below dispatches it, and `exception` words a failure as HDFS does. Writes of contents go through
//! `lease`, which allows one writer for each file.

mod access;
mod attributes;
mod call;
mod checksum;
mod contents;
mod exception;
mod lease;
mod length;
mod permit;
mod redirect;
mod snapshots;
mod status;
mod tree;
mod upload;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use serde_json::{Value, json};
use synod_engine::NodeId;
use synod_fs_client::{Client, Layout};

use call::Call;
use exception::Exception;

/// The common prefix of the WebHDFS routes, which check permissions themselves.
pub(crate) const PREFIX: &str = "/webhdfs/v1";

type Reply = Result<Response, Exception>;

/// The routes below `/webhdfs/v1`, as served by `node`.
pub(crate) fn routes(client: Client, node: NodeId) -> Router {
    let serve = any(async move |request: Request| {
        // Uploads wait for a transfer permit. The shared bound would close running ones instead.
        synod_http::exempt_body(&request);
        let (head, body) = request.into_parts();
        let call = Call::parse(client, node, &head)?;
        call.dispatch(head.method.as_str(), body)
            .await
            .map_err(|exception| exception.about(&call.path))
    });
    let paths = ["", "/", "/{*path}"].map(|rest| format!("{PREFIX}{rest}"));
    paths.iter().fold(Router::new(), |routes, path| routes.route(path, serve.clone()))
}

impl Call {
    async fn dispatch(&self, method: &str, body: Body) -> Reply {
        let operation = self.required::<String>("op")?.to_ascii_uppercase();
        self.permit(method, &operation)?;
        self.check_founding()?;
        match (method, operation.as_str()) {
            ("GET", "OPEN") => self.open().await,
            ("GET", "GETFILESTATUS" | "GETFILELINKSTATUS") => self.file_status().await,
            ("GET", "GETLINKTARGET") => self.link_target().await,
            ("GET", "LISTSTATUS") => self.list().await,
            ("GET", "LISTSTATUS_BATCH") => self.list_batch().await,
            ("GET", "GETCONTENTSUMMARY") => self.content_summary().await,
            ("GET", "GETQUOTAUSAGE") => self.quota_usage().await,
            ("GET", "GETSTATUS") => self.space().await,
            ("GET", "GETXATTRS") => self.get_attributes().await,
            ("GET", "LISTXATTRS") => self.list_attributes().await,
            ("GET", "GETFILECHECKSUM") => self.checksum().await,
            ("GET", "GETFILEBLOCKLOCATIONS") => self.block_locations().await,
            ("GET", "GET_BLOCK_LOCATIONS") => self.located_blocks().await,
            ("GET", "GETACLSTATUS") => self.acl_status().await,
            ("GET", "CHECKACCESS") => empty(self.client.status(&self.path).await.map(drop)),
            ("GET", "GETHOMEDIRECTORY") => {
                reply(&json!({ "Path": format!("/user/{}", self.user()) }))
            }
            ("GET", "GETTRASHROOT") => {
                reply(&json!({ "Path": format!("/user/{}/.Trash", self.user()) }))
            }
            ("GET", "GETSERVERDEFAULTS") => server_defaults(),
            ("GET", "GETDELEGATIONTOKEN") => reply(&json!({ "Token": null })),
            ("PUT", "CREATE") => self.create(body).await,
            ("PUT", "MKDIRS") => self.make_directories().await,
            ("PUT", "RENAME") => self.rename().await,
            ("PUT", "SETREPLICATION") => self.set_replication().await,
            ("PUT", "SETTIMES") => self.set_times().await,
            ("PUT", "SETOWNER") => self.set_owner().await,
            ("PUT", "SETPERMISSION") => self.set_permission().await,
            ("PUT", "SETACL") => self.edit_acl(access::Edit::Replace).await,
            ("PUT", "MODIFYACLENTRIES") => self.edit_acl(access::Edit::Modify).await,
            ("PUT", "REMOVEACLENTRIES") => self.edit_acl(access::Edit::Remove).await,
            ("PUT", "REMOVEDEFAULTACL") => self.edit_acl(access::Edit::RemoveDefault).await,
            ("PUT", "REMOVEACL") => self.edit_acl(access::Edit::RemoveAll).await,
            ("PUT", "SETXATTR") => self.set_attribute().await,
            ("PUT", "REMOVEXATTR") => self.remove_attribute().await,
            ("PUT", "ALLOWSNAPSHOT") => self.allow_snapshots().await,
            ("PUT", "DISALLOWSNAPSHOT") => self.disallow_snapshots().await,
            ("PUT", "CREATESNAPSHOT") => self.create_snapshot().await,
            ("PUT", "RENAMESNAPSHOT") => self.rename_snapshot().await,
            ("POST", "APPEND") => self.append(body).await,
            ("POST", "CONCAT") => self.concat().await,
            ("POST", "TRUNCATE") => self.truncate().await,
            ("DELETE", "DELETE") => self.delete().await,
            ("DELETE", "DELETESNAPSHOT") => self.delete_snapshot().await,
            _ => Err(Exception::unsupported(format!(
                "{method} with op={operation} is not supported"
            ))),
        }
    }
}

/// Hadoop asks for these before `hadoop fs -rm` and `FileContext.create`.
fn server_defaults() -> Reply {
    let Layout { copies, chunk_bytes } = Layout::default();
    reply(&json!({ "FsServerDefaults": {
        "blockSize": chunk_bytes,
        "replication": copies,
        // No process empties `.Trash`, so clients should delete at once. Synod has its own trash.
        "trashInterval": 0,
        "encryptDataTransfer": false,
        // Clients require the rest, which has no effect over WebHDFS. These are the defaults of HDFS.
        "bytesPerChecksum": checksum::BYTES_PER_CRC,
        "checksumType": 2,
        "writePacketSize": 65_536,
        "fileBufferSize": 4_096,
    } }))
}

fn reply(value: &Value) -> Reply {
    Ok(([(CONTENT_TYPE, "application/json")], value.to_string()).into_response())
}

fn empty(result: Result<(), synod_fs_client::Error>) -> Reply {
    Ok(result.map(IntoResponse::into_response)?)
}
