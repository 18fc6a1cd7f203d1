//! Admin requests: the health of nodes, and changes of the cluster's state.

use std::time::Duration;

use synod_engine::{NodeId, SmallMap};
use synod_lifecycle::{AdminReply, AdminRequest, ClusterCommand};
use synod_net::named;
use synod_tls::Connector;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::members::{ANSWER, PAUSE};
use crate::operator::{leader_of, open};
use crate::wire::{FromServer, write_admin};
use crate::{Nodes, NotOperated, OpenError, Operator, Options};

/// Sends one admin request to the node that serves clients at `address`.
/// Fails with [`OpenError`] if the node cannot be reached or does not answer in time.
pub async fn ask_admin(
    address: &str,
    request: &AdminRequest,
    options: &Options,
) -> Result<AdminReply, OpenError> {
    let exchange = async {
        let mut connection = open(address, options).await?;
        let mut encoded = Vec::new();
        named::encode(request, &mut encoded);
        connection.write(|out| write_admin(&encoded, out));
        loop {
            match connection.read()? {
                Some(FromServer::Admin(reply)) => {
                    return Ok(named::decode(&reply).map_err(std::io::Error::other)?);
                }
                Some(FromServer::Goodbye(goodbye)) => return Err(goodbye.into()),
                Some(_) => {}
                None => connection.progress().await?,
            }
        }
    };
    timeout(options.timeout(), exchange).await.unwrap_or(Err(OpenError::Timeout))
}

impl Operator {
    /// Sends `request` to all `nodes` that answered, at the same time. Nodes that do not reply
    /// within `most` are left out.
    pub async fn ask_all(
        &self,
        nodes: &Nodes,
        request: &AdminRequest,
        most: Duration,
    ) -> SmallMap<NodeId, AdminReply> {
        let mut asked = JoinSet::new();
        for node in nodes.iter() {
            let Ok(report) = &node.report else { continue };
            let (id, address, request) = (report.log.node, node.address.clone(), request.clone());
            let options = self.rest(most);
            asked.spawn(Connector::current().scope(async move {
                Some((id, ask_admin(&address, &request, &options).await.ok()?))
            }));
        }
        asked.join_all().await.into_iter().flatten().collect()
    }

    /// Has the leader change the cluster's state, retrying until the deadline.
    /// Fails with [`NotOperated::NotDone`] if the change is refused, for example during an upgrade.
    pub async fn change_cluster(&self, command: ClusterCommand) -> Result<(), NotOperated> {
        let request = AdminRequest::Change(command);
        let refused = |why: &str| Err(NotOperated::NotDone(format!("{why}; nothing was changed")));
        let mut was_sent = false;
        loop {
            let options = self.rest(ANSWER);
            let trouble = match leader_of(self.addresses.clone(), &options).await {
                Err(error) => error.to_string(),
                Ok(leader) => match ask_admin(&leader, &request, &options).await {
                    Ok(AdminReply::Changed) => return Ok(()),
                    Ok(AdminReply::NotUpgraded(why) | AdminReply::Refused(why)) => {
                        return refused(&why);
                    }
                    Ok(AdminReply::Retry(why)) => {
                        was_sent = true;
                        why
                    }
                    Ok(_) => return refused("the leader's reply does not match the request"),
                    Err(error) => {
                        was_sent = true;
                        format!("{leader}: {error}")
                    }
                },
            };
            if !self.may_retry() {
                let what = format!("not done in time: {trouble}; it is safe to try again");
                return Err(if was_sent {
                    NotOperated::Unknown(what)
                } else {
                    NotOperated::Unreachable(what)
                });
            }
            sleep(PAUSE).await;
        }
    }
}
