//! The first of two steps, which chooses the node through which the bytes move.

use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::response::IntoResponse;
use serde_json::json;
use synod_engine::{FoundingId, NodeId};
use synod_fs_client::disks::is_disk;
use synod_http::escape_target;

use crate::webhdfs::contents::host_and_port;
use crate::webhdfs::{Call, Exception, PREFIX, Reply, reply};

impl Call {
    /// Whether this is the second step.
    pub(crate) fn is_redirected(&self) -> Result<bool, Exception> {
        self.flag("data")
    }

    /// Refuses a client that a node of another founding has sent here.
    pub(crate) fn check_founding(&self) -> Result<(), Exception> {
        match (self.optional::<FoundingId>("founding")?, self.client.links().founding()) {
            (Some(sender), Some(own)) if sender != own => Err(Exception::io(format!(
                "the redirect is from founding {sender}, but this node belongs to founding {own}"
            ))),
            _ => Ok(()),
        }
    }

    /// Sends the client to the second step, if possible at one of these holders of the data.
    pub(crate) async fn redirect(&self, holders: &[NodeId]) -> Reply {
        let path = escape_target(self.uri.path());
        let query = escape_target(self.uri.query().unwrap_or_default());
        let scheme = if self.caller.is_secure() { "https" } else { "http" };
        let host = self.choose(holders).await?;
        let founding = self.client.links().founding().filter(|_| host != self.host.as_str());
        let founding = founding.map(|id| format!("&founding={id}")).unwrap_or_default();
        let location = format!("{scheme}://{host}{path}?{query}{founding}&data=true");
        if self.flag("noredirect")? {
            return reply(&json!({ "Location": location }));
        }
        Ok((StatusCode::TEMPORARY_REDIRECT, [(LOCATION, location)]).into_response())
    }

    /// The address of a member that the client has not excluded. Disks serve no WebHDFS.
    async fn choose(&self, holders: &[NodeId]) -> Result<String, Exception> {
        let excluded: Vec<&str> = self.list_of("excludedatanodes").collect();
        if excluded.is_empty() && (holders.is_empty() || holders.contains(&self.node)) {
            return Ok(self.host.to_string());
        }
        let is_allowed = |address: &str| {
            !excluded.contains(&address) && !excluded.contains(&host_and_port(address).0)
        };
        let servers = self.client.servers().await?;
        let address = |id: &NodeId| {
            let server = servers.get(id);
            if server.is_some_and(|server| !is_allowed(&server.address)) {
                return None;
            }
            if *id == self.node {
                return is_allowed(self.host.as_str()).then(|| self.host.to_string());
            }
            // Clients do not take a password along to another host.
            let is_usable = !is_disk(*id) && !self.caller.is_secure();
            server.filter(|server| server.is_up && is_usable).map(|server| server.address.clone())
        };
        let own = holders.iter().filter(|id| **id == self.node);
        let mut candidates = own.chain(holders).chain([&self.node]).chain(servers.keys());
        let none =
            || Exception::io("excludedatanodes names every node that could serve the request");
        candidates.find_map(address).ok_or_else(none)
    }

    pub(crate) fn created(&self) -> Reply {
        let scheme = if self.caller.is_secure() { "swebhdfs" } else { "webhdfs" };
        let path = escape_target(&self.uri.path()[PREFIX.len()..]);
        let location = format!("{scheme}://{}{path}", self.host);
        Ok((StatusCode::CREATED, [(LOCATION, location)]).into_response())
    }
}
