//! Login sessions of browsers.
//!
//! A password is checked once, at login. The browser then presents a random cookie, which stands for
//! the same [`Caller`]: changes of rights, a new password and a revoked token take effect at once.
//! Sessions are kept in the memory of one node.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use axum::http::header::COOKIE;
use axum::http::{HeaderMap, HeaderValue};
use synod_engine::{ClusterId, NodeId};
use synod_io::random;
use synod_io::sync::lock;

use crate::{Caller, Origin};

/// Time after which a user must log in again.
const LIFETIME: Duration = Duration::from_secs(12 * 3_600);
/// Maximum number of sessions of one user. A further login ends the oldest.
const MAX_PER_USER: usize = 32;
const ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Strict";

pub(crate) struct Sessions {
    /// The cookie's name. Cookies ignore ports, so nodes on one host need different names.
    cookie: String,
    open: Mutex<HashMap<u128, Session>>,
}

struct Session {
    caller: Caller,
    started: Instant,
}

impl Sessions {
    pub(crate) fn new(cluster: ClusterId, node: NodeId) -> Self {
        let cookie = format!("__Host-synod-{:016x}-{}", cluster.0, node.0);
        Self { cookie, open: Mutex::default() }
    }

    /// Starts a session, and returns the value of `Set-Cookie`.
    pub(crate) fn start(&self, caller: Caller) -> HeaderValue {
        let mut id = [0; 16];
        random::fill(&mut id);
        let id = u128::from_le_bytes(id);
        let mut open = lock(&self.open);
        open.retain(|_, session| session.started.elapsed() < LIFETIME);
        let own = open.iter().filter(|(_, session)| session.caller.name() == caller.name());
        let own: Vec<_> = own.map(|(id, session)| (session.started, *id)).collect();
        if let Some((_, oldest)) = own.iter().min().filter(|_| own.len() >= MAX_PER_USER) {
            open.remove(oldest);
        }
        open.insert(id, Session { caller, started: Instant::now() });
        self.set_cookie(&format!("{id:032x}"))
    }

    /// Ends the request's session, and returns the value of `Set-Cookie` that deletes its cookie.
    pub(crate) fn end(&self, headers: &HeaderMap) -> HeaderValue {
        if let Some(id) = self.id(headers) {
            lock(&self.open).remove(&id);
        }
        self.set_cookie("; Max-Age=0")
    }

    /// The user of the request's session, if it has one that is still valid.
    pub(crate) fn caller(&self, headers: &HeaderMap, origin: &Origin) -> Option<Caller> {
        let id = self.id(headers).filter(|_| origin.is_secure)?;
        let mut open = lock(&self.open);
        let Session { caller, started } = open.get_mut(&id)?;
        caller.refresh();
        (caller.is_valid() && started.elapsed() < LIFETIME).then(|| caller.clone().at(origin))
    }

    fn id(&self, headers: &HeaderMap) -> Option<u128> {
        // Other programs on this host may have set cookies that are not ASCII.
        let cookies = headers.get_all(COOKIE).into_iter().map(HeaderValue::as_bytes);
        cookies.flat_map(|line| line.split(|byte| *byte == b';')).find_map(|cookie| {
            let value = str::from_utf8(cookie).ok()?.trim().strip_prefix(&self.cookie)?;
            u128::from_str_radix(value.strip_prefix('=')?, 16).ok()
        })
    }

    fn set_cookie(&self, value: &str) -> HeaderValue {
        let line = format!("{}={value}; {ATTRIBUTES}", self.cookie);
        HeaderValue::try_from(line).expect("names and values of these cookies are ASCII")
    }
}
