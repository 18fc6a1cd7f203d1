//! Resolves the names of a solo node and its peers again and again.
//!
//! A node with connections resolves a name whenever it dials. Datagrams have no such moment, so
//! the lookups follow a timer.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::NodeId;
use tokio::time::sleep;

use crate::api::bounds::HostedEngine;
use crate::solo::mail::Mail;
use crate::transport::names::Names;
use crate::{Endpoints, OwnAddresses, Resolver};

/// Interval between lookups of one name.
const INTERVAL: Duration = Duration::from_secs(1);

/// Starts a task for each name, which passes its addresses to the core. Must be called within the
/// core's runtime, with which the tasks end.
pub(crate) fn start<E: HostedEngine>(me: NodeId, endpoints: &Endpoints, mail: &Arc<Mail<E>>) {
    let names = endpoints.peers.iter().filter(|(_, name)| name.parse::<SocketAddr>().is_err());
    for (&node, name) in names {
        let mail = mail.clone();
        let report = move |addresses| {
            mail.put(|waiting| drop(waiting.resolved.insert(node, addresses)));
        };
        let resolver = endpoints.resolver.clone();
        if node == me {
            let others = endpoints.others(me);
            synod_io::task::spawn(follow_own(name.clone(), others, resolver, Box::new(report)));
        } else {
            synod_io::task::spawn(follow_peer(name.clone(), resolver, Box::new(report)));
        }
    }
}

type Report = Box<dyn Fn(Vec<SocketAddr>) + Send>;

async fn follow_peer(name: String, resolver: Resolver, report: Report) {
    let mut names = Names::new(resolver);
    loop {
        let (addresses, _) = names.find(std::slice::from_ref(&name), INTERVAL).await;
        if !addresses.is_empty() {
            report(addresses);
        }
        sleep(INTERVAL).await;
    }
}

async fn follow_own(name: String, others: Vec<String>, resolver: Resolver, report: Report) {
    let find = Arc::new(move || OwnAddresses::find(&name, &others, &resolver));
    loop {
        sleep(INTERVAL).await;
        let find = find.clone();
        // After a failed lookup, the node keeps listening where it does.
        if let Ok(Ok(own)) = synod_io::task::spawn_blocking(move || find()).await {
            report(own.into_vec());
        }
    }
}
