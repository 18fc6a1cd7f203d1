//! The stored state and the processes of a host, as supervisors report them to each other.

use std::cmp::Reverse;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_error::ErrorMessage;
use synod_vm_core::Standing;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Group, is_own};
use crate::control::{self, Command, Report};
use crate::wire::{Connection, Hello, admit};

/// The time after which a host or a member counts as absent for this round.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of one host.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Presence {
    pub(super) has_logs: bool,
    /// Whether the host has the guest's settings, and is ready to open the relay of a restart.
    pub(super) can_restart: bool,
    pub(super) members: Vec<Member>,
    /// The ids of the failed guests that the host has given up.
    pub(super) abandoned: Vec<u64>,
    /// Whether the host has given up a guest, and has had no part in one since.
    pub(super) is_cleared: bool,
}

/// A relay or a replica that has answered its host's supervisor.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) run: u64,
    pub(super) stage: Stage,
    pub(super) address: SocketAddr,
    pub(super) pid: u32,
}

/// The progress of a run, as one member sees it. Hosts join the run with the greatest stage.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) enum Stage {
    /// The member reaches nothing that has the guest or could start it.
    Idle,
    /// The first relay waits for replicas. The relay's address breaks a tie.
    Waiting { is_forced: bool, relay: Reverse<SocketAddr> },
    /// A replica starts the guest.
    Starting,
    /// A replica has the guest.
    Live,
}

impl Stage {
    pub(super) fn of(report: &Report, is_forced: bool) -> Self {
        if report.primary().or(report.backup()).is_some() {
            return Self::Live;
        }
        if report.replicas.iter().any(|replica| replica.status.standing == Standing::Joining) {
            return Self::Starting;
        }
        match report.relay {
            Some(relay) if relay.id == 0 && !report.has_had_primary => {
                Self::Waiting { is_forced, relay: Reverse(relay.address) }
            }
            _ => Self::Idle,
        }
    }
}

/// Answers other supervisors with the latest presence.
pub(super) async fn serve(listener: TcpListener, key: u128, latest: watch::Receiver<Presence>) {
    let (admitted, mut callers) = mpsc::channel(4);
    let answer = async {
        while let Some((hello, connection)) = callers.recv().await {
            if matches!(hello, Hello::Presence) {
                Connection::answer(connection, &*latest.borrow());
            }
        }
    };
    tokio::join!(admit(listener, key, admitted), answer);
}

/// The report of a relay or a replica, if it answers in time.
pub(super) async fn ask_member(address: SocketAddr, key: u128) -> Option<Report> {
    let call = control::call(address, key, Command::Report);
    timeout(QUERY_TIMEOUT, call).await.ok()?.ok()?.0.ok()
}

impl Group {
    /// The reports of the members on this host, each with its address.
    pub(super) async fn ask_own_members(&self) -> Vec<(SocketAddr, Report)> {
        // A replica listens elsewhere if its ports are taken, or its route has another source.
        let known = self.ticket.with_known_members();
        let addresses = known.addresses.iter().filter_map(|address| address.parse().ok());
        let mut queries = JoinSet::new();
        for address in addresses.filter(|address| is_own(*address)) {
            queries.spawn(async move { Some((address, ask_member(address, known.key).await?)) });
        }
        queries.join_all().await.into_iter().flatten().collect()
    }

    /// The presence of each other host, or the reason why it is unknown.
    pub(super) async fn ask_other_hosts(
        &self,
    ) -> Vec<(SocketAddr, Result<Presence, ErrorMessage>)> {
        let (key, mut queries) = (self.ticket.key, JoinSet::new());
        for host in self.hosts.iter().copied().filter(|host| *host != self.own) {
            queries.spawn(async move {
                let query = async {
                    Connection::open(host, key, Hello::Presence).await?.reader.receive().await
                };
                let answer =
                    timeout(QUERY_TIMEOUT, query).await.unwrap_or_else(|late| Err(late.into()));
                // The reasons of a host that is off alternate, and would be printed each time.
                let explain = |error: std::io::Error| match error.kind() {
                    std::io::ErrorKind::InvalidData => ErrorMessage::new(error),
                    _ => "no answer".into(),
                };
                (host, answer.map_err(explain))
            });
        }
        let mut answers = queries.join_all().await;
        answers.sort_by_key(|(host, _)| *host);
        answers
    }
}
