//! Finds out whether a member still runs release 0.1.5. A peer version of 13 does not prove that,
//! because `peer_version` can hold a later release there.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::Value;
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;

use crate::HttpServer;
use crate::pages::{Member, list_members};

const TIMEOUTS: Timeouts = Timeouts::new(Duration::from_millis(300), Duration::from_millis(700));
const MAX_STATUS_BYTES: usize = 4 << 20;

impl HttpServer {
    /// Asks the other members whether one runs 0.1.5. `None` if none does, but some did not answer.
    pub async fn has_member_of_0_1_5(&self) -> Option<bool> {
        let client = Client::new(Connector::current(), TIMEOUTS);
        let is_old = async |member: Member| {
            // Under etcd's flags, only the peer port serves synod's own routes.
            let address = member.http.or(member.peer)?;
            let response = client.send(&address, &Request::get("/status")).await.ok()?;
            let status = response.success().await.ok()?.bytes(MAX_STATUS_BYTES).await.ok()?;
            // Every later release has this field.
            Some(serde_json::from_slice::<Value>(&status).ok()?.get("insecure").is_none())
        };
        let others = list_members(self).into_iter().filter(|member| member.node != self.ids().1.0);
        let answers = join_all(others.map(is_old)).await;
        if answers.contains(&Some(true)) {
            return Some(true);
        }
        (!answers.contains(&None)).then_some(false)
    }
}
