//! The headers that keep clusters apart, and two foundings with the same cluster id.
//!
//! A [`Client`](super::Client) names the cluster or the founding of its connector in each request,
//! and a node of another one answers 503. A node names its own founding when it refuses a caller
//! of another, and when it upgrades a connection. A cluster that was founded from a backup
//! serves the data that it still lacks only to requests that are marked as part of the restore.

use hyper::HeaderMap;
use hyper::header::HeaderValue;
use synod_tls::Connector;

const CLUSTER: &str = "synod-cluster";
const FOUNDING: &str = "synod-founding";
const RESTORE: &str = "synod-restore";

/// The id of the founding that a request or response names, if any.
pub fn read(headers: &HeaderMap) -> Option<u64> {
    read_id(FOUNDING, headers)
}

/// Names the founding `id`, if there is one.
pub fn write(id: Option<u64>, headers: &mut HeaderMap) {
    write_id(FOUNDING, id, headers);
}

/// The id of the cluster that a request is meant for, if it names one.
pub fn read_cluster(headers: &HeaderMap) -> Option<u64> {
    read_id(CLUSTER, headers)
}

/// Whether a request is [part of a restore](Connector::for_restore).
pub fn is_for_restore(headers: &HeaderMap) -> bool {
    headers.contains_key(RESTORE)
}

/// Names the cluster or the founding that `connector` is bound to, and marks a restore.
pub(super) fn write_binding(connector: &Connector, headers: &mut HeaderMap) {
    write_id(CLUSTER, connector.cluster(), headers);
    write_id(FOUNDING, connector.founding(), headers);
    if connector.is_for_restore() {
        headers.insert(RESTORE, HeaderValue::from_static("true"));
    }
}

fn read_id(name: &'static str, headers: &HeaderMap) -> Option<u64> {
    u64::from_str_radix(headers.get(name)?.to_str().ok()?, 16).ok()
}

fn write_id(name: &'static str, id: Option<u64>, headers: &mut HeaderMap) {
    if let Some(Ok(value)) = id.map(|id| HeaderValue::try_from(format!("{id:016x}"))) {
        headers.insert(name, value);
    }
}
