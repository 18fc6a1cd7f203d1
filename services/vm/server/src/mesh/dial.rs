//! The opening of links. Either member may dial. If both do at once, the higher id's connection is
//! kept.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use synod_engine::{Input, LinkState};
use synod_io::driver::Driver;
use synod_vm_core::Vm;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Mesh, MeshEvent};
use crate::wire::{Connection, Contact, Hello, Link, TIMEOUT, connect, with_zone_of};

/// Limit of the time for connecting, which is otherwise the failure timeout. A new attempt finds
/// the end of a partition sooner than TCP's backoff does.
const MAX_CONNECT_TIME: Duration = Duration::from_secs(1);

/// The stage of an outgoing connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dial {
    Connecting,
    Greeting,
}

pub(crate) enum Dialed {
    Connected(TcpStream),
    Answered(Contact, Box<Connection>),
    Failed(io::Error),
}

impl Mesh {
    /// Dials the members without a link. With `is_searching`, also dials the addresses that other
    /// processes of this host have stored.
    pub(super) fn dial_missing(&mut self, is_searching: bool) {
        let unlinked = self.peers.values().filter(|peer| peer.link.is_none());
        let mut addresses: Vec<_> = unlinked.map(|peer| peer.contact.address).collect();
        if is_searching && let Some(members) = self.home.members() {
            addresses.extend(members.addresses.iter().flat_map(|text| text.parse::<SocketAddr>()));
        }
        let limit = Duration::from_millis(self.welcome.config.timeout_ms).min(MAX_CONNECT_TIME);
        for address in addresses {
            if address != self.own.address
                && !self.is_linked_to(address)
                && !self.dials.contains_key(&address)
            {
                self.spawn(address, Dial::Connecting, async move {
                    Ok(Dialed::Connected(timeout(limit, connect(address)).await??))
                });
            }
        }
    }

    fn is_linked_to(&self, address: SocketAddr) -> bool {
        self.linked().any(|contact| contact.address == address)
    }

    fn spawn(
        &mut self,
        address: SocketAddr,
        stage: Dial,
        work: impl Future<Output = io::Result<Dialed>> + Send + 'static,
    ) {
        self.dials.insert(address, stage);
        let events = self.events.clone();
        synod_io::task::spawn(async move {
            let dialed = work.await.unwrap_or_else(Dialed::Failed);
            events.send(MeshEvent::Dialed(address, dialed)).await.ok();
        });
    }

    pub(super) fn on_dialed(&mut self, driver: &mut Driver<Vm>, address: SocketAddr, end: Dialed) {
        self.dials.remove(&address);
        match end {
            Dialed::Connected(stream) if !self.is_linked_to(address) => {
                let (key, hello) = (self.key, Hello::Link(self.own.clone()));
                self.spawn(address, Dial::Greeting, async move {
                    let mut connection = Connection::greet(stream, key, hello).await?;
                    let contact = timeout(TIMEOUT, connection.reader.receive()).await??;
                    Ok(Dialed::Answered(contact, Box::new(connection)))
                });
            }
            Dialed::Answered(contact, _) if contact.run != self.own.run => self.forget(address),
            Dialed::Answered(contact, connection) => {
                self.link(driver, Contact { address, ..contact }, *connection, false);
            }
            Dialed::Failed(error) if error.kind() == ErrorKind::ConnectionRefused => {
                self.forget(address);
            }
            Dialed::Connected(_) | Dialed::Failed(_) => {}
        }
    }

    /// Forgets the member that listened at this address, because it has ended.
    fn forget(&mut self, address: SocketAddr) {
        self.peers.retain(|_, peer| peer.link.is_some() || peer.contact.address != address);
    }

    /// Answers a member that has dialed this one.
    pub(super) fn answer(
        &mut self,
        driver: &mut Driver<Vm>,
        mut contact: Contact,
        connection: Connection,
    ) {
        // The answer shows the caller that the member which it knew at this address has ended.
        if contact.run != self.own.run {
            return connection.answer(&self.own);
        }
        // A relay that listens on all addresses does not know which of them others can reach.
        if contact.listeners.is_some() && contact.address.ip().is_loopback() {
            contact.address.set_ip(connection.peer.ip());
        }
        contact.address = with_zone_of(contact.address, connection.peer);
        if self.dials.get(&contact.address) != Some(&Dial::Greeting) || contact.id > self.own.id {
            self.link(driver, contact, connection, true);
        }
    }

    /// Makes a connection the link to a member, in place of an older one.
    fn link(
        &mut self,
        driver: &mut Driver<Vm>,
        contact: Contact,
        connection: Connection,
        must_answer: bool,
    ) {
        let (id, address) = (contact.id, contact.address);
        // Members that were cut off from each other may have given the same id to two newcomers.
        if self.linked().any(|other| other.id == id && other.pid != contact.pid) {
            return;
        }
        self.unlink(driver, id);
        // An earlier member at this address has ended.
        self.peers.retain(|other, peer| *other != id && peer.contact.address != address);
        self.learn(contact);
        let gossip = self.gossip();
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let link = peer.link.insert(Link::new(id, connection, self.link_events.clone()));
        if must_answer {
            link.push(&self.own);
        }
        link.push(&gossip);
        self.remember();
        driver.step(Input::Link { peer: id, state: LinkState::Opened });
    }
}
