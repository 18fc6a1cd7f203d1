//! The clients that a node with TLS has served, so that an operator sees who still needs plain
//! connections, and whose certificate ends.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use synod_io::clock;
use synod_io::sync::lock;
use synod_tls::CertificateId;

/// Maximum number of entries. Beyond it, the older half of those without a connection is dropped.
const MAX_ENTRIES: usize = 8_192;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Login {
    Anonymous,
    User(String),
    /// The client has no user, and needs none with TLS. The text says why.
    Exempt(String),
}

/// The clients that look the same to a node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Client {
    pub protocol: String,
    /// The address of the client's host.
    pub address: IpAddr,
    pub login: Login,
    /// Whether the client uses TLS.
    pub is_secure: bool,
    /// The earliest expiry in the client's chain of certificates, in seconds since 1970.
    pub expires_s: Option<u64>,
    /// The id of a user's certificate that no roster records.
    #[serde(skip)]
    pub unrecorded: Option<CertificateId>,
}

/// The connections of a [`Client`].
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Activity {
    pub open: u64,
    /// The time at which the last one was closed, in seconds since 1970; 0 if none was.
    pub closed_at_s: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Callers(Mutex<BTreeMap<Client, Activity>>);

impl Callers {
    pub(crate) fn list(&self) -> Vec<(Client, Activity)> {
        lock(&self.0).iter().map(|(client, activity)| (client.clone(), *activity)).collect()
    }

    fn open(&self, client: &Client) {
        let mut entries = lock(&self.0);
        if entries.len() >= MAX_ENTRIES && !entries.contains_key(client) {
            let closed = entries.values().filter(|entry| entry.open == 0);
            let mut times = Vec::from_iter(closed.map(|entry| entry.closed_at_s));
            times.sort_unstable();
            let median_s = times.get(times.len() / 2).copied().unwrap_or(0);
            entries.retain(|_, entry| entry.open > 0 || entry.closed_at_s > median_s);
        }
        entries.entry(client.clone()).or_default().open += 1;
    }

    /// Without `counts`, the connection leaves no trace.
    fn close(&self, client: &Client, counts: bool) {
        let mut entries = lock(&self.0);
        let activity = entries.get_mut(client).expect("an entry with a connection is kept");
        activity.open -= 1;
        if counts {
            activity.closed_at_s = clock::now_s();
        } else if activity.open == 0 && activity.closed_at_s == 0 {
            entries.remove(client);
        }
    }
}

/// The entry of one connection.
#[derive(Debug)]
pub(crate) struct Presence {
    callers: Arc<Callers>,
    pub(crate) protocol: &'static str,
    /// The connection's present client, and whether it is the first.
    current: Mutex<Option<(Client, bool)>>,
}

impl Presence {
    pub(crate) fn new(callers: &Arc<Callers>, protocol: &'static str) -> Self {
        Self { callers: callers.clone(), protocol, current: Mutex::default() }
    }

    /// Lists the connection under `client`.
    pub(crate) fn set(&self, client: Client) {
        let mut current = lock(&self.current);
        if current.as_ref().is_some_and(|(old, _)| *old == client) {
            return;
        }
        self.callers.open(&client);
        let is_first = current.is_none();
        if let Some((old, was_first)) = current.replace((client, is_first)) {
            // In some protocols, every client is anonymous until its login.
            self.callers.close(&old, !was_first || old.login != Login::Anonymous);
        }
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        if let Some((client, _)) = lock(&self.current).take() {
            self.callers.close(&client, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(login: Login, host: u32) -> Client {
        let address = IpAddr::from(host.to_be_bytes());
        let protocol = "test".into();
        Client { protocol, address, login, is_secure: true, expires_s: None, unrecorded: None }
    }

    #[test]
    fn a_client_that_logs_in_is_not_listed_as_anonymous() {
        let callers = Arc::default();
        let presence = Presence::new(&callers, "test");
        presence.set(client(Login::Anonymous, 1));
        presence.set(client(Login::User("ann".into()), 1));
        drop(presence);

        let [(only, activity)] = &callers.list()[..] else { panic!("{callers:?}") };
        assert_eq!((&only.login, activity.open), (&Login::User("ann".into()), 0));
    }

    #[test]
    fn many_short_connections_push_out_no_open_one() {
        let callers = Arc::default();
        let open = Presence::new(&callers, "test");
        open.set(client(Login::Anonymous, 0));
        for host in 1..3 * MAX_ENTRIES as u32 {
            Presence::new(&callers, "test").set(client(Login::Anonymous, host));
        }
        let listed = callers.list();
        assert!(listed.len() <= MAX_ENTRIES && listed[0].1.open == 1);
    }
}
