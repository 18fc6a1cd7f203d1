//! Learns the addresses from which the listed servers call. They differ from the listed ones on a
//! machine with several addresses, and behind a service of Kubernetes.
//!
//! Each server asks all servers at their listed addresses. An answer shows from where the question has
//! come, and the asker publishes that address if it is one of its own. A gateway's address is never
//! published, because clients may share it.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use synod_io::sync::lock;
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;
use synod_zookeeper_core::ensemble::{Ensemble, Member};
use tokio::time::{sleep, timeout};

use crate::host::Host;
use crate::settings::PortTls;

pub(crate) const ROUTE: &str = "/zookeeper/sources";

const INTERVAL: Duration = Duration::from_secs(1);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_ANSWER_BYTES: usize = 64 << 10;

/// The answers of the last round. They are global because the process's connector is.
static ANSWERS: Mutex<Vec<Sources>> = Mutex::new(Vec::new());

#[derive(Serialize, Deserialize)]
pub(crate) struct Sources {
    /// The address from which the question has come.
    caller: IpAddr,
    /// The addresses from which the answering server calls.
    own: BTreeSet<IpAddr>,
}

/// This server's answer to a question from `caller`.
pub(crate) fn answer(caller: IpAddr) -> Sources {
    let mut own = BTreeSet::from_iter(lock(&ANSWERS).iter().map(|answer| answer.caller));
    own.retain(|address| is_own(*address));
    Sources { caller: caller.to_canonical(), own }
}

/// The addresses from which listed servers may call.
pub(crate) fn networks() -> Vec<String> {
    lock(&ANSWERS).iter().flat_map(|answer| &answer.own).map(IpAddr::to_string).collect()
}

/// Asks the routing table, because a system may let programs bind foreign addresses. No packet is sent.
fn is_own(address: IpAddr) -> bool {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = UdpSocket::bind((any, 0))
        .and_then(|socket| socket.connect((address, 1)).and_then(|()| socket.local_addr()));
    source.is_ok_and(|source| source.ip() == address)
}

/// Never returns.
pub(crate) async fn follow(host: &Host) {
    // Addresses do not count where a credential is required.
    let is_plain =
        ![host.settings.quorum_tls, host.settings.quorum_login].contains(&PortTls::Require);
    let Some(in_file) = host.settings.ensemble().filter(|_| is_plain) else {
        return std::future::pending().await;
    };
    // A listed server needs its access before it belongs to this founding.
    let connector = Connector::current().with_founding(|| None);
    let client = Client::new(connector, Timeouts::new(ASK_TIMEOUT, ASK_TIMEOUT));
    loop {
        // The server asks itself too: its own commands may also come from another address.
        let stored = Ensemble::of(&host.shared.lock().server.state().tree);
        let servers = in_file.members.values().chain(stored.members.values());
        let addresses = BTreeSet::from_iter(servers.map(Member::election_address));
        let questions = addresses
            .iter()
            .map(async |address| timeout(ASK_TIMEOUT, ask(&client, address)).await.ok().flatten());

        // The addresses of a silent server are dropped, because a client may get them next.
        let answers = join_all(questions).await;
        *lock(&ANSWERS) = answers.into_iter().flatten().collect();
        sleep(INTERVAL).await;
    }
}

async fn ask(client: &Client, address: &str) -> Option<Sources> {
    let response = client.send(address, &Request::get(ROUTE)).await.ok()?;
    let body = response.bytes(MAX_ANSWER_BYTES).await.ok()?;
    serde_json::from_slice(&body).ok()
}
