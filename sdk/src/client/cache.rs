//! The cache: single Redis commands. Use a Redis library for pipelines, and for commands that
//! change the state of a connection, such as `MULTI` and `SUBSCRIBE`.
//!
//! ```no_run
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use synod_sdk::Cluster;
//! use synod_sdk::client::cache::{Client, Reply};
//!
//! let cache = Client::new(&Cluster::new(["127.0.0.1:7301"]));
//! cache.call(&["SET", "visits", "41", "EX", "60"]).await?;
//! assert_eq!(cache.call(&["INCR", "visits"]).await?, Reply::Integer(42));
//! # Ok(())
//! # }
//! ```

use std::sync::Arc;

use synod_redis_client::{Outcome, reply};

use crate::{Bytes, Cluster, Error, ErrorKind};

/// Commands that would affect the later calls on a pooled connection.
const STATEFUL: [&str; 12] = [
    "AUTH",
    "CLIENT",
    "HELLO",
    "MONITOR",
    "MULTI",
    "PSUBSCRIBE",
    "QUIT",
    "RESET",
    "SELECT",
    "SSUBSCRIBE",
    "SUBSCRIBE",
    "WATCH",
];

/// A client of the cache. It keeps as many connections as it has had concurrent calls.
#[derive(Clone)]
pub struct Client(Arc<synod_redis_client::Client>);

/// The reply to a command.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Reply {
    /// No value.
    Null,
    /// A number.
    Integer(i64),
    /// A value, or a status such as `OK`.
    String(Bytes),
    /// Several replies.
    Array(Vec<Reply>),
    /// An error within an array.
    Error(String),
}

impl Client {
    /// Creates a client, which asks the nodes for the cache's ports on first use.
    #[must_use]
    pub fn new(cluster: &Cluster) -> Self {
        let create = || synod_redis_client::Client::new(cluster.addresses.clone(), cluster.timeout);
        Self(Arc::new(cluster.connector.clone().sync_scope(create)))
    }

    /// Runs a command, which is never sent twice.
    ///
    /// # Errors
    /// If the reply is missing or an error. A script keeps the writes that it made before it failed,
    /// so its outcome is then [unknown](ErrorKind::Unknown).
    pub async fn call(&self, command: &[impl AsRef<[u8]>]) -> Result<Reply, Error> {
        let words: Vec<&[u8]> = command.iter().map(AsRef::as_ref).collect();
        let Some(first) = words.first() else {
            return Err(Error::new(ErrorKind::Refused, "the command is empty"));
        };
        if let Some(name) = STATEFUL.iter().find(|name| first.eq_ignore_ascii_case(name.as_bytes()))
        {
            let reason = format!("{name} needs its own connection; use a Redis library");
            return Err(Error::new(ErrorKind::Refused, reason));
        }

        let is_script =
            first.eq_ignore_ascii_case(b"EVAL") || first.eq_ignore_ascii_case(b"EVALSHA");
        let encoded = self.0.call(&words).await.map_err(|mut error| {
            // NOSCRIPT is the protocol's code for a script that was not found, and so did not run.
            let may_have_written = is_script && !error.reason.starts_with("NOSCRIPT");
            if may_have_written && error.outcome == Outcome::Refused {
                error.outcome = Outcome::Unknown;
            }
            Error::of_request(error)
        })?;
        Ok(decode(&encoded))
    }
}

/// Decodes a complete reply in RESP2.
fn decode(encoded: &[u8]) -> Reply {
    let status = || encoded.strip_prefix(b"+")?.strip_suffix(b"\r\n");
    if let Some(bytes) = reply::bulk(encoded).or_else(status) {
        Reply::String(Bytes::copy_from_slice(bytes))
    } else if let Some(number) = reply::integer(encoded) {
        Reply::Integer(number)
    } else if let Some(message) = reply::error(encoded) {
        Reply::Error(String::from_utf8_lossy(message).into())
    } else if reply::array(encoded).is_some() {
        Reply::Array(reply::elements(encoded).map(decode).collect())
    } else {
        Reply::Null
    }
}
