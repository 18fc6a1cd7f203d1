//! The freed ports of one agent that only their last app may get. The agent owns these rests, and
//! reports them to each master.
//!
//! Invariant: a port rests for one app, the one of the latest report. The map's key ensures that.

use alloc::collections::BTreeMap;

use crate::AppName;

/// Each port with its app and the end of its rest.
#[derive(Clone, Debug, Default)]
pub(crate) struct RestingPorts(BTreeMap<u32, (AppName, u64)>);

impl RestingPorts {
    /// Adds an agent's list of the ports that rest for `app`. Each word is `PORT:REMAINING_MS`.
    pub(crate) fn add(&mut self, app: &str, words: &str, now_ms: u64) {
        let rest = |word: &str| {
            let (port, left_ms) = word.split_once(':')?;
            Some((port.parse().ok()?, (app.into(), now_ms.saturating_add(left_ms.parse().ok()?))))
        };
        self.0.extend(words.split(' ').filter_map(rest));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, port: u32) -> bool {
        self.0.contains_key(&port)
    }

    /// The ports that `app` may not get. A framework, which is `None`, gets no resting port.
    pub(super) fn closed_to(&self, app: Option<&AppName>) -> impl Iterator<Item = u32> {
        self.0.iter().filter(move |(_, (owner, _))| Some(owner) != app).map(|(port, _)| *port)
    }

    pub(super) fn has_expired(&self, now_ms: u64) -> bool {
        self.0.values().any(|(_, end_ms)| *end_ms <= now_ms)
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, (_, end_ms)| *end_ms > now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_closed_to_all_but_its_last_app_until_its_rest_ends() {
        let mut rests = RestingPorts::default();
        rests.add("web", "80:10 81:20 garbled", 100);
        rests.add("db", "81:30", 100);
        assert!(rests.closed_to(Some(&"web".into())).eq([81]));
        assert!(rests.closed_to(None).eq([80, 81]));

        assert!(!rests.has_expired(109) && rests.has_expired(110));
        rests.expire(120);
        assert!(rests.closed_to(None).eq([81]));
    }
}
