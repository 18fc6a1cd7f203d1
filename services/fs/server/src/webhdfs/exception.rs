//! Errors in HDFS's format. Clients recognize them by the name of a Java class.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use synod_fs_client::inode::InodeError;
use synod_fs_client::{Error, Path, Refusal};
use synod_http::Denial;

const IO: &str = "java.io.IOException";
const ILLEGAL: &str = "java.lang.IllegalArgumentException";
const UNSUPPORTED: &str = "java.lang.UnsupportedOperationException";
const NOT_FOUND: &str = "java.io.FileNotFoundException";
const DENIED: &str = "org.apache.hadoop.security.AccessControlException";

#[derive(Debug)]
pub(crate) struct Exception {
    class: &'static str,
    message: String,
}

impl Exception {
    pub(crate) fn io(message: impl Into<String>) -> Self {
        Self { class: IO, message: message.into() }
    }

    pub(crate) fn illegal(message: impl Into<String>) -> Self {
        Self { class: ILLEGAL, message: message.into() }
    }

    pub(crate) fn unsupported(message: String) -> Self {
        Self { class: UNSUPPORTED, message }
    }

    pub(crate) fn denied(denial: &Denial) -> Self {
        Self { class: DENIED, message: denial.to_string() }
    }

    pub(crate) fn not_a_file() -> Self {
        Self { class: NOT_FOUND, message: "Path is not a file".into() }
    }

    pub(crate) fn no_parent() -> Self {
        Self { class: NOT_FOUND, message: "Parent directory does not exist".into() }
    }

    pub(crate) fn has_snapshots(directory: &str) -> Self {
        let class = "org.apache.hadoop.hdfs.protocol.SnapshotException";
        Self {
            class,
            message: format!("the directory {directory} has snapshots; delete them first"),
        }
    }

    pub(crate) fn about(self, path: &Path) -> Self {
        Self { message: format!("{}: {path}", self.message), ..self }
    }
}

impl From<Refusal> for Exception {
    fn from(refusal: Refusal) -> Self {
        let class = match refusal {
            // Some clients look for these very words.
            Refusal::NotFound => {
                return Self { class: NOT_FOUND, message: "File does not exist".into() };
            }
            Refusal::Exists | Refusal::IsADirectory => {
                "org.apache.hadoop.fs.FileAlreadyExistsException"
            }
            Refusal::NotADirectory => "org.apache.hadoop.fs.ParentNotDirectoryException",
            Refusal::NotEmpty => "org.apache.hadoop.fs.PathIsNotEmptyDirectoryException",
            Refusal::ReadOnly => DENIED,
            Refusal::BadPath | Refusal::BadLayout | Refusal::BadAccess => ILLEGAL,
            _ => IO,
        };
        Self { class, message: refusal.to_string() }
    }
}

impl From<Error> for Exception {
    fn from(error: Error) -> Self {
        let class = match error {
            Error::Refused(refusal) => return refusal.into(),
            // Nothing was changed, so the client may ask another node.
            Error::Unavailable(_) => "org.apache.hadoop.ipc.RetriableException",
            Error::ReservedName => ILLEGAL,
            Error::Deleted | Error::Inode(InodeError::Stale) => NOT_FOUND,
            Error::Inode(InodeError::OverQuota) => {
                "org.apache.hadoop.hdfs.protocol.QuotaExceededException"
            }
            Error::Inode(InodeError::Locked) => {
                let class = "org.apache.hadoop.hdfs.protocol.AlreadyBeingCreatedException";
                return Self { class, message: "another client is writing the file".into() };
            }
            _ => IO,
        };
        Self { class, message: error.to_string() }
    }
}

impl IntoResponse for Exception {
    fn into_response(self) -> Response {
        let Self { class, message } = self;
        let status = match class {
            ILLEGAL | UNSUPPORTED => StatusCode::BAD_REQUEST,
            NOT_FOUND => StatusCode::NOT_FOUND,
            _ => StatusCode::FORBIDDEN,
        };
        let exception = json!({ "exception": class.rsplit('.').next(), "javaClassName": class, "message": message });
        (status, crate::webhdfs::reply(&json!({ "RemoteException": exception }))).into_response()
    }
}
