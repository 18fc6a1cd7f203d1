//! The outcome of a failed call, and etcd's errors. Clients match the messages, so they are etcd's
//! to the letter.

use std::borrow::Cow;

/// A gRPC status code other than `OK`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Code {
    Canceled = 1,
    Unknown,
    InvalidArgument,
    DeadlineExceeded,
    NotFound,
    AlreadyExists,
    PermissionDenied,
    ResourceExhausted,
    FailedPrecondition,
    Aborted,
    OutOfRange,
    Unimplemented,
    Internal,
    Unavailable,
    DataLoss,
    Unauthenticated,
}

impl Code {
    /// The code with this number. Other numbers count as `Unknown`.
    pub fn of(number: u32) -> Self {
        let codes = [
            Self::Canceled,
            Self::InvalidArgument,
            Self::DeadlineExceeded,
            Self::NotFound,
            Self::AlreadyExists,
            Self::PermissionDenied,
            Self::ResourceExhausted,
            Self::FailedPrecondition,
            Self::Aborted,
            Self::OutOfRange,
            Self::Unimplemented,
            Self::Internal,
            Self::Unavailable,
            Self::DataLoss,
            Self::Unauthenticated,
        ];
        codes.into_iter().find(|code| *code as u32 == number).unwrap_or(Self::Unknown)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("rpc error: code = {code:?} desc = {message}")]
pub struct Status {
    pub code: Code,
    pub message: Cow<'static, str>,
}

impl Status {
    /// The end of a call that has panicked. Clients do not repeat a call with this code.
    pub(crate) const BUG: Self =
        Self::constant(Code::Internal, "synod: the request has met a bug; see the node's log");

    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: message.into() }
    }

    pub(crate) const fn constant(code: Code, message: &'static str) -> Self {
        Self { code, message: Cow::Borrowed(message) }
    }
}

macro_rules! errors {
    ($($name:ident: $code:ident $message:literal,)*) => {
        impl Status {$(
            #[doc = concat!("`etcdserver: ", $message, "`")]
            pub const $name: Self = Self::constant(Code::$code, concat!("etcdserver: ", $message));
        )*}
    };
}

errors! {
    EMPTY_KEY: InvalidArgument "key is not provided",
    KEY_NOT_FOUND: InvalidArgument "key not found",
    VALUE_PROVIDED: InvalidArgument "value is provided",
    LEASE_PROVIDED: InvalidArgument "lease is provided",
    TOO_MANY_OPS: InvalidArgument "too many operations in txn request",
    DUPLICATE_KEY: InvalidArgument "duplicate key given in txn request",
    COMPACTED: OutOfRange "mvcc: required revision has been compacted",
    FUTURE_REVISION: OutOfRange "mvcc: required revision is a future revision",
    NO_SPACE: ResourceExhausted "mvcc: database space exceeded",
    LEASE_NOT_FOUND: NotFound "requested lease not found",
    LEASE_EXISTS: FailedPrecondition "lease already exists",
    LEASE_TTL_TOO_LARGE: OutOfRange "too large lease TTL",
    REQUEST_TOO_LARGE: InvalidArgument "request is too large",
    TOO_MANY_REQUESTS: ResourceExhausted "too many requests",
    PERMISSION_DENIED: PermissionDenied "permission denied",
    NO_LEADER: Unavailable "no leader",
    NOT_LEADER: FailedPrecondition "not leader",
    LEADER_CHANGED: Unavailable "leader changed",
    NOT_CAPABLE: Unavailable "not capable",
    STOPPED: Unavailable "server stopped",
    LEADER_FAILED: Unavailable "request timed out, possibly due to previous leader failure",
    CORRUPT: DataLoss "corrupt cluster",
    TIMEOUT: Unavailable "request timed out",
}
