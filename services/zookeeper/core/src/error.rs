//! ZooKeeper's error codes.

macro_rules! errors {
    ($($name:ident = $code:literal, $text:literal;)+) => {
        /// The reason why a request failed, as ZooKeeper numbers it.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
        #[non_exhaustive]
        pub enum Error {
            $(#[doc = $text] #[error($text)] $name = $code,)+
        }

        impl Error {
            /// The error with this code. An unknown code is [`System`](Self::System).
            pub fn of(code: i32) -> Self {
                match code {
                    $($code => Self::$name,)+
                    _ => Self::System,
                }
            }
        }
    };
}

errors! {
    System = -1, "the server has failed";
    RuntimeInconsistency = -2, "an earlier part of the transaction has failed";
    ConnectionLoss = -4, "the connection was lost";
    Marshalling = -5, "the message is malformed or too large";
    Unimplemented = -6, "the operation is unknown";
    BadArguments = -8, "the path or another argument is invalid";
    NewConfigNoQuorum = -13, "too few of the remaining servers are up";
    NoNode = -101, "there is no such node";
    NoAuth = -102, "permission denied";
    BadVersion = -103, "the node has another version";
    NoChildrenForEphemerals = -108, "an ephemeral node cannot have children";
    NodeExists = -110, "the node exists already";
    NotEmpty = -111, "the node has children";
    SessionExpired = -112, "the session has expired";
    InvalidAcl = -114, "the ACL is invalid";
    AuthFailed = -115, "permission denied: the login has failed";
    NotReadOnly = -119, "the server takes no writes: its disk is full, or it has no majority";
    NoWatcher = -121, "there is no such watch";
    ReconfigDisabled = -123, "reconfig is disabled";
    AuthRequired = -124, "permission denied: the server requires a login";
    QuotaExceeded = -125, "the path's quota or the server's memory or disk is exhausted";
}
