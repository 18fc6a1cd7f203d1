//! Moves this server's quorum and election ports to where `reconfig` has listed them.
//!
//! A node opens these ports only at its start, so the server restarts itself:
//!
//! 1. It waits for the servers with lower ids to move, so that a majority keeps running.
//! 2. It checks that the new ports are free, and that `serve` still accepts its file.
//! 3. It enters the new addresses into the cluster's log. The others dial them from then on, beside
//!    the old ones, so the servers find each other however far each has come.
//! 4. It writes them to its [`record`], which `serve` prefers to an unchanged line of the file.

pub(crate) mod record;

use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_client::status_of;
use synod_cluster::lifecycle::hand_over_services;
use synod_consensus::{Change, Contact};
use synod_error::{Context, ErrorMessage, message};
use synod_io::sync::lock;
use synod_io::task::spawn_blocking;
use synod_runtime::{Reserved, Resolver};
use synod_zookeeper_core::ensemble::{Ensemble, Member, node_id};
use tokio::time::sleep;

use crate::host::Host;
use crate::{members, placement};

/// The environment variable with which `serve` only checks its file.
pub const TRIAL_VARIABLE: &str = "_SYNOD_ZOOKEEPER_TRIAL";

/// Time for which this server waits for each earlier one. That one may be down, or unable to move.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);
/// Time in which the answer to `reconfig` reaches its client, and the previous server begins to serve.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Pause after a restart that has not moved the ports.
const FALLBACK_PAUSE: Duration = Duration::from_secs(30);

pub(crate) struct Mover {
    host: Arc<Host>,
    /// This server's id, and the line with which it has started.
    id: u64,
    running: Member,
    /// The lines that differ from the file, as they are on the disk.
    moved: Ensemble,
    /// The last listed host that has reached this server.
    reached_at: Option<String>,
    waits_since: Option<Instant>,
    next_attempt: Instant,
}

fn ports(line: &Member) -> [u16; 2] {
    [line.quorum_port, line.election_port]
}

fn addresses(line: &Member) -> [String; 2] {
    ports(line).map(|port| format!("{}:{port}", line.host))
}

/// Whether the addresses for the quorum and for elections have the ports of `line`.
fn has_ports([quorum, election]: [&str; 2], line: &Member) -> bool {
    quorum.ends_with(&format!(":{}", line.quorum_port))
        && election.ends_with(&format!(":{}", line.election_port))
}

impl Mover {
    pub(crate) fn new(host: Arc<Host>, id: u64, running: Member) -> Self {
        let moved = record::read(&host.settings);
        let has_fallen_back =
            moved.members.get(&id).is_some_and(|own| ports(own) != ports(&running));
        let pause = if has_fallen_back { FALLBACK_PAUSE } else { Duration::ZERO };
        let next_attempt = Instant::now() + pause;
        Self { host, id, running, moved, reached_at: None, waits_since: None, next_attempt }
    }

    /// Takes the next step towards the `stored` list. `client` is the address at which clients are
    /// accepted now, which a restart must open again.
    pub(crate) async fn follow(&mut self, stored: &Ensemble, client: Option<String>) {
        let Some(listed) = stored.members.get(&self.id) else { return };
        if Instant::now() < self.next_attempt {
            return;
        }
        let mut wanted = Member { client, ..listed.clone() };
        if matches!(&*wanted.host, "0.0.0.0" | "[::]") {
            wanted.host.clone_from(&self.running.host);
        }

        let result = match self.is_at(&wanted).await {
            true => self.stay(stored, wanted).await,
            false => self.leave(stored, wanted).await,
        };
        let before =
            std::mem::replace(&mut *lock(&self.host.placement.unmoved), result.clone().err());
        if let Err(why) = result {
            if before.as_ref() != Some(&why) {
                tracing::error!(
                    "zookeeper: this server differs from the list of `reconfig`: {why}"
                );
            }
            self.next_attempt = Instant::now() + RETRY_PAUSE;
        }
    }

    /// Whether the server can be reached at the addresses of `line`.
    async fn is_at(&self, line: &Member) -> bool {
        if ports(line) != ports(&self.running) {
            return false;
        }
        let is_known =
            line.host == self.running.host || self.reached_at.as_ref() == Some(&line.host);
        if is_known || self.host.file.listen.peer.is_some() {
            return true;
        }

        // The list may have another name of this machine, or an address that is forwarded to it.
        let report =
            status_of(&line.election_address(), &members::client_options(&self.host)).await;
        let incarnation = self.host.shared.log().status().incarnation;
        report.is_ok_and(|report| report.contact.incarnation == incarnation)
    }

    async fn stay(&mut self, stored: &Ensemble, own: Member) -> Result<(), ErrorMessage> {
        self.waits_since = None;

        // The log is wrong after a move that was given up, or that the operator has made in the file.
        let is_renamed = self.reached_at.as_ref().is_some_and(|host| *host != own.host);
        let is_wrong = self
            .contact(self.id)
            .is_some_and(|known| !has_ports([&known.address, &known.client_address], &own));
        if is_renamed || is_wrong {
            self.announce(stored, &own).await?;
        }
        self.reached_at = Some(own.host.clone());

        let own = self.moved.members.contains_key(&self.id).then_some(own);
        self.record(stored, own).await
    }

    /// Returns only if the server has not restarted.
    async fn leave(&mut self, stored: &Ensemble, wanted: Member) -> Result<(), ErrorMessage> {
        self.record(stored, None).await?;
        self.check_ports(&wanted).await?;
        if !self.has_turn(stored) {
            return Ok(());
        }
        check_file().await?;
        sleep(SETTLE_TIME).await;

        self.announce(stored, &wanted).await?;
        let [quorum, election] = addresses(&wanted);
        self.record(stored, Some(wanted)).await?;
        tracing::info!(
            quorum,
            election,
            "zookeeper: restarting where `reconfig` has listed this server"
        );
        hand_over_services(&self.host.http).await;
        Err(message!("it cannot restart: {}", placement::exec(None)))
    }

    fn has_turn(&mut self, stored: &Ensemble) -> bool {
        let log = self.host.shared.log();
        let status = log.status();
        let started = self.host.settings.ensemble().unwrap_or_default();
        let has_moved = |(id, line): &(&u64, &Member)| {
            let node = node_id(**id);
            let Some((peer, client)) = log.peer_address(node).zip(log.client_address(node)) else {
                return false;
            };
            // A server may know itself under another name, so only a changed host is compared.
            let keeps_host = started.members.get(*id).is_some_and(|old| old.host == line.host);
            members::is_connected(&status, node)
                && has_ports([&peer, &client], line)
                && (keeps_host || client == line.election_address())
        };
        let ahead = stored.members.range(..self.id).filter(|server| !has_moved(server)).count();
        self.waits_since.get_or_insert_with(Instant::now).elapsed() >= TURN_TIMEOUT * ahead as u32
    }

    async fn check_ports(&self, wanted: &Member) -> Result<(), ErrorMessage> {
        let wildcard = self.host.file.listen.peer.as_deref().and_then(|at| at.rsplit_once(':'));
        let bound = |line: &Member| {
            let host = wildcard.map_or(&*line.host, |(host, _)| host);
            ports(line).map(|port| format!("{host}:{port}"))
        };
        let (held, wanted) = (bound(&self.running), bound(wanted));
        let check = move || {
            let find = |at: &String| Resolver::default().find(at).map(|found| found[0]);
            let held = Vec::from_iter(held.iter().flat_map(find));
            for at in &wanted {
                // The restart frees the ports that this server holds.
                let is_free = find(at).and_then(|found| match held.contains(&found) {
                    true => Ok(()),
                    false => Reserved::take(found).map(drop),
                });
                is_free.with_context(|| format!("it cannot listen on {at}"))?;
            }
            Ok(())
        };
        spawn_blocking(check).await.map_err(|_| "its new ports were not checked")?
    }

    /// The addresses of a server in the service's log, which follows the cluster's.
    fn contact(&self, id: u64) -> Option<Contact> {
        self.host.shared.log().status().log.members.member(node_id(id))?.contact.clone()
    }

    /// Enters the addresses of `line` into the log. The server keeps its role.
    async fn announce(&self, stored: &Ensemble, line: &Member) -> Result<(), ErrorMessage> {
        let [address, client_address] = addresses(line);
        let incarnation = self.host.shared.log().status().incarnation;
        let contact = Contact { incarnation, address, client_address };
        let add = Change::Add { node: self.host.file.id(), contact };
        let announced = members::operator(&self.host, stored).change(vec![add]).await;
        announced.context("the others have not stored its addresses")
    }

    /// Records the servers that have announced their listed addresses, and this one's line if it is
    /// given. A server that loses its log can then still find the others.
    async fn record(&mut self, stored: &Ensemble, own: Option<Member>) -> Result<(), ErrorMessage> {
        let started = self.host.settings.ensemble().unwrap_or_default();
        let mut moved = self.moved.clone();
        moved.members.retain(|id, _| stored.members.contains_key(id));
        for (id, line) in stored.members.iter().filter(|(id, _)| **id != self.id) {
            let announced = self.contact(*id).map(|known| [known.address, known.client_address]);
            let known = moved.members.get(id).or(started.members.get(id));
            if announced == Some(addresses(line))
                && known.is_some_and(|known| addresses(known) != addresses(line))
            {
                moved.members.insert(*id, line.clone());
            }
        }
        moved.members.extend(own.map(|own| (self.id, own)));

        if moved != self.moved {
            record::write(&self.host.settings, &moved).await?;
            self.moved = moved;
        }
        Ok(())
    }
}

/// The file may have been edited since the start. A restart that fails would end a working server.
async fn check_file() -> Result<(), ErrorMessage> {
    let mut command = placement::serve_command(None).map_err(ErrorMessage::new)?;
    let trial = spawn_blocking(move || command.env(TRIAL_VARIABLE, "1").output()).await;
    let output = trial.map_err(|_| "its file was not checked")?;
    let output = output.context("it cannot restart")?;
    if output.status.success() {
        return Ok(());
    }
    Err(message!("it would not start again: {}", String::from_utf8_lossy(&output.stderr).trim()))
}
