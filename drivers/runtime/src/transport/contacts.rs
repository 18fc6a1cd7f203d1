//! The addresses that peers advertise, and the routes by which they were last reached.
//!
//! Addresses in the log and the configuration may be outdated. Each node therefore advertises its
//! own at the start of a session, with those that others advertised to it. Two nodes that moved
//! find each other through a third, and clients are redirected to the leader's current address.
//! Only the [handshake](super::handshake) establishes identity, so a wrong address costs just one
//! attempt.
//!
//! A node of a fixed group advertises no address. It sends its
//! [shared number](crate::Endpoints::share_maximum) in place of the HTTP address. Older versions
//! ignore a contact without an address.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use synod_consensus::{Contact, MAX_ADDRESS_BYTES, MAX_MEMBERS};
use synod_engine::{NodeId, SmallMap};
use synod_io::sync::lock;

/// Nodes with their advertised peer, client and HTTP addresses. The HTTP address may be empty. The
/// sender comes first.
pub(crate) type ContactList = Vec<(NodeId, Contact, String)>;

/// The addresses that this node has learned from peers.
pub(crate) struct Contacts {
    me: NodeId,
    own: Contact,
    http_address: String,
    maximum: Option<Arc<AtomicU64>>,
    known: Mutex<SmallMap<NodeId, Known>>,
    /// Whether a peer has refused this node as removed since the last session began.
    pub(crate) is_refused: AtomicBool,
}

#[derive(Default)]
struct Known {
    /// The contact that the peer advertised itself.
    advertised: Option<Contact>,
    /// The HTTP address that the peer advertised.
    http_address: String,
    /// The peer's contact as relayed by another node.
    relayed: Option<Contact>,
    route: Option<Route>,
}

/// The direction in which the latest session was opened. It is known to work; the other may not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Route {
    /// This node dialled the peer here.
    Dialled(SocketAddr),
    /// The peer dialled, and was seen here.
    Called(IpAddr),
}

impl Contacts {
    /// Creates the table of node `me`, with its own addresses.
    pub(crate) fn new(me: NodeId, own: Contact, http_address: String) -> Self {
        let known = Mutex::default();
        Self { me, own, http_address, maximum: None, known, is_refused: false.into() }
    }

    /// Sets the number that is shared with peers.
    pub(crate) fn sharing(self, maximum: Option<Arc<AtomicU64>>) -> Self {
        Self { maximum, ..self }
    }

    fn lock(&self) -> MutexGuard<'_, SmallMap<NodeId, Known>> {
        lock(&self.known)
    }

    /// A session with `peer` was made.
    pub(crate) fn linked(&self, peer: NodeId, route: Route) {
        self.lock().entry(peer).or_default().route = Some(route);
        self.is_refused.store(false, Ordering::Relaxed);
    }

    /// The route of the latest session with `peer`.
    pub(crate) fn route(&self, peer: NodeId) -> Option<Route> {
        self.lock().get(&peer)?.route
    }

    /// The contacts to send at the start of a session.
    pub(crate) fn to_send(&self) -> ContactList {
        let known = self.lock();
        let others = known.iter().filter_map(|(node, known)| {
            Some((*node, known.advertised.clone()?, known.http_address.clone()))
        });
        let last_field = match &self.maximum {
            Some(maximum) if self.own.address.is_empty() => {
                maximum.load(Ordering::Relaxed).to_string()
            }
            Some(_) | None => self.http_address.clone(),
        };
        let own = (self.me, self.own.clone(), last_field);
        [own].into_iter().chain(others).take(MAX_MEMBERS).collect()
    }

    /// Stores the contacts sent by `from`, ignoring invalid ones.
    pub(crate) fn receive(&self, from: NodeId, contacts: ContactList) {
        let is_valid = |contact: &Contact, http_address: &str| {
            let addresses: [&str; 3] = [&contact.address, &contact.client_address, http_address];
            !contact.address.is_empty()
                && addresses.iter().all(|address| address.len() <= MAX_ADDRESS_BYTES)
        };
        let mut known = self.lock();
        for (node, contact, http_address) in contacts.into_iter().take(MAX_MEMBERS) {
            if let Some(maximum) = self.maximum.as_ref().filter(|_| contact.address.is_empty()) {
                maximum.fetch_max(http_address.parse().unwrap_or(0), Ordering::Relaxed);
            }
            let is_usable = node != self.me && is_valid(&contact, &http_address);
            if is_usable && (node == from || known.contains_key(&node) || known.len() < MAX_MEMBERS)
            {
                let known = known.entry(node).or_default();
                if node == from {
                    (known.advertised, known.http_address) = (Some(contact), http_address);
                } else {
                    known.relayed = Some(contact);
                }
            }
        }
    }

    /// Candidate addresses of `peer`, best first. `named` holds those from the log and the
    /// configuration.
    pub(crate) fn addresses(&self, peer: NodeId, named: &[String]) -> Vec<String> {
        let known = self.lock();
        let mut addresses = Vec::new();
        let mut guesses = Vec::new();
        if let Some(Known { advertised, relayed, route, .. }) = known.get(&peer) {
            if let Some(Route::Dialled(address)) = route {
                addresses.push(address.to_string());
            }
            addresses.extend(advertised.iter().map(|contact| contact.address.clone()));
            // The advertised name may resolve differently here, or not at all.
            if let (Some(Route::Called(seen)), Some(advertised)) = (route, advertised)
                && let Some((_, port)) = advertised.address.rsplit_once(':')
                && let Ok(port) = port.parse()
            {
                guesses.push(SocketAddr::new(*seen, port).to_string());
            }
            guesses.extend(relayed.iter().map(|contact| contact.address.clone()));
        }
        let mut all: Vec<String> = Vec::new();
        for address in addresses.into_iter().chain(named.iter().cloned()).chain(guesses) {
            if !all.contains(&address) {
                all.push(address);
            }
        }
        all
    }

    /// The nodes whose contacts were relayed by others.
    pub(crate) fn relayed(&self) -> Vec<NodeId> {
        let known = self.lock();
        let receive = known.iter().filter(|(_, known)| known.relayed.is_some());
        receive.map(|(node, _)| *node).collect()
    }

    /// The contact that `node` advertised itself.
    pub(crate) fn of(&self, node: NodeId) -> Option<Contact> {
        match node == self.me {
            true => Some(self.own.clone()),
            false => self.lock().get(&node)?.advertised.clone(),
        }
    }

    /// The client address that `node` advertised itself.
    pub(crate) fn client_address(&self, node: NodeId) -> Option<String> {
        let contact = self.of(node)?;
        contact.serves_clients().then_some(contact.client_address)
    }

    /// The HTTP address that `node` advertised itself.
    pub(crate) fn http_address(&self, node: NodeId) -> Option<String> {
        let address = match node == self.me {
            true => self.http_address.clone(),
            false => self.lock().get(&node)?.http_address.clone(),
        };
        Some(address).filter(|address| !address.is_empty())
    }

    pub(crate) fn forget(&self, peer: NodeId) {
        self.lock().remove(&peer);
    }
}

#[cfg(test)]
mod tests {
    use synod_engine::Incarnation;

    use super::*;

    fn contact(address: &str) -> Contact {
        Contact {
            incarnation: Incarnation(7),
            address: address.into(),
            client_address: format!("clients.{address}"),
        }
    }

    fn contacts(me: u64) -> Contacts {
        Contacts::new(NodeId(me), contact(&format!("db{me}:1")), format!("db{me}:80"))
    }

    #[test]
    fn addresses_are_tried_in_the_order_reached_advertised_relayed() {
        let (one, seen) = (contacts(1), IpAddr::from([10, 0, 0, 2]));
        let named = ["old:1".to_owned(), "db2:1".to_owned()];
        assert_eq!(one.addresses(NodeId(2), &named), named);
        let advertised = |node, address| (NodeId(node), contact(address), String::new());
        one.receive(NodeId(3), vec![advertised(3, "db3:1"), advertised(2, "heard:1")]);
        assert_eq!(one.addresses(NodeId(2), &named), ["old:1", "db2:1", "heard:1"]);
        one.linked(NodeId(2), Route::Called(seen));
        one.receive(NodeId(2), contacts(2).to_send());
        assert_eq!(one.addresses(NodeId(2), &named), ["db2:1", "old:1", "10.0.0.2:1", "heard:1"]);
        one.linked(NodeId(2), Route::Dialled((seen, 9).into()));
        assert_eq!(one.addresses(NodeId(2), &named), ["10.0.0.2:9", "db2:1", "old:1", "heard:1"]);
        one.forget(NodeId(2));
        assert_eq!(one.addresses(NodeId(2), &named), named);
    }

    /// This keeps outdated addresses from circulating forever.
    #[test]
    fn only_first_hand_contacts_are_relayed() {
        let (one, two, three) = (contacts(1), contacts(2), contacts(3));
        two.receive(NodeId(3), three.to_send());
        one.receive(NodeId(2), two.to_send());
        let receive =
            |by: &Contacts| by.to_send().iter().map(|(node, ..)| node.0).collect::<Vec<_>>();
        assert_eq!((receive(&two), receive(&one)), (vec![2, 3], vec![1, 2]));
        assert_eq!(one.client_address(NodeId(2)).as_deref(), Some("clients.db2:1"));
        assert_eq!(one.client_address(NodeId(3)), None, "clients are sent to who is known");
        let http = [1, 2, 3].map(|node| one.http_address(NodeId(node)));
        assert_eq!(http, [Some("db1:80".into()), Some("db2:80".into()), None]);
        assert_eq!(one.client_address(NodeId(1)).as_deref(), Some("clients.db1:1"));
    }

    #[test]
    fn invalid_contacts_are_ignored_and_the_table_is_bounded() {
        let one = contacts(1);
        let advertised = |node, address| (NodeId(node), contact(address), String::new());
        let crowd = (2..500).map(|node| advertised(node, "crowd:1"));
        one.receive(NodeId(2), crowd.collect());
        for wrong in ["", &"x".repeat(MAX_ADDRESS_BYTES + 1)] {
            one.receive(NodeId(2), vec![advertised(2, wrong), advertised(1, "me:1")]);
        }
        assert_eq!(one.addresses(NodeId(2), &[]), ["crowd:1"]);
        assert_eq!(one.client_address(NodeId(1)).as_deref(), Some("clients.db1:1"));
        assert!(one.lock().len() <= MAX_MEMBERS);
    }
}
