//! Sends clients away from a member that has a fault. Their watches would fall silent. A member whose
//! disk is only low goes on serving.

use synod_runtime::{Health, Unfit};

use crate::call::Api;
use crate::{Code, Status};

/// The methods that operators need at such a member, by the start of their paths.
const OPERATORS: [&str; 2] = ["/etcdserverpb.Maintenance/", "/etcdserverpb.Cluster/"];

fn is_for_operators(path: &str) -> bool {
    OPERATORS.iter().any(|start| path.starts_with(start))
}

/// `Unavailable` makes a client try another member.
fn refusal(fault: Unfit) -> Status {
    Status::new(Code::Unavailable, format!("synod: {}", fault.refusal()))
}

impl Api {
    pub(crate) fn health(&self) -> &Health {
        self.store.group().health()
    }

    /// Refuses a call of the method at `path` while the member has a fault, or lacks its data.
    pub(crate) fn check_fault(&self, path: &str) -> Result<(), Status> {
        // A serializable read would find none of the cluster's keys.
        let founding = self.store.group().node().founding();
        if founding.is_pending() && founding.obstacle().is_some() && !is_for_operators(path) {
            let why = "synod: this member is empty, and is not part of the cluster; use another";
            return Err(Status::new(Code::Unavailable, why));
        }
        let fault = self.health().fault().filter(|_| !is_for_operators(path));
        fault.map(refusal).map_or(Ok(()), Err)
    }

    /// Waits until [`check_fault`](Self::check_fault) refuses `path`.
    pub(crate) async fn wait_for_fault(&self, path: &str) -> Status {
        if is_for_operators(path) {
            return std::future::pending().await;
        }
        refusal(self.health().failed().await)
    }
}
