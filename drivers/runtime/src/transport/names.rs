//! Resolves the candidate addresses of a peer.
//!
//! A name is resolved on a blocking thread at every dial, since it may now point to another
//! machine. While a lookup fails or is slow, its previous addresses are used.

use std::net::SocketAddr;
use std::time::Duration;

use synod_engine::SmallMap;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, timeout_at};

use crate::Resolver;

const MAX_ADDRESSES: usize = 16;

/// Time to wait for a lookup when an address is already known.
const SHORT_WAIT: Duration = Duration::from_millis(100);

/// The lookup state of one peer's names.
pub(crate) struct Names {
    resolver: Resolver,
    known: SmallMap<String, Name>,
}

#[derive(Default)]
struct Name {
    /// The result of the last successful lookup.
    addresses: Vec<SocketAddr>,
    /// The error of the latest lookup.
    trouble: Option<String>,
    /// At most one at a time.
    lookup: Option<JoinHandle<std::io::Result<Vec<SocketAddr>>>>,
}

impl Names {
    pub(crate) fn new(resolver: Resolver) -> Self {
        Self { resolver, known: SmallMap::new() }
    }

    /// Returns the distinct addresses of `names`, in order, and the lookup errors. Waits up to
    /// `limit` if no address is known yet.
    pub(crate) async fn find(
        &mut self,
        names: &[String],
        limit: Duration,
    ) -> (Vec<SocketAddr>, Vec<String>) {
        self.known.retain(|name, _| names.contains(name));
        for name in names.iter().filter(|name| literal(name).is_none()) {
            let known = self.known.entry(name.clone()).or_default();
            let resolver = self.resolver.clone();
            let name = name.clone();
            known.lookup.get_or_insert_with(|| spawn_blocking(move || resolver.find(&name)));
        }
        let has_one = names.iter().any(|name| literal(name).is_some())
            || self.known.values().any(|name| !name.addresses.is_empty());
        let end = Instant::now() + if has_one { SHORT_WAIT.min(limit) } else { limit };
        for name in self.known.values_mut() {
            name.wait(end).await;
        }
        let mut found = Vec::new();
        for name in names {
            let known = self.known.get(name).map(|name| &*name.addresses).unwrap_or_default();
            for address in literal(name).iter().chain(known) {
                if !found.contains(address) && found.len() < MAX_ADDRESSES {
                    found.push(*address);
                }
            }
        }
        let troubles = self
            .known
            .iter()
            .filter_map(|(name, known)| Some(format!("{name}: {}", known.trouble.as_ref()?)));
        (found, troubles.collect())
    }
}

impl Name {
    /// Waits for the lookup until `end`.
    async fn wait(&mut self, end: Instant) {
        let Some(lookup) = &mut self.lookup else { return };
        let Ok(found) = timeout_at(end, lookup).await else {
            self.trouble.get_or_insert_with(|| "the name lookup is slow".to_owned());
            return;
        };
        self.lookup = None;
        match found {
            Ok(Ok(addresses)) => (self.addresses, self.trouble) = (addresses, None),
            Ok(Err(error)) => self.trouble = Some(error.to_string()),
            Err(error) => self.trouble = Some(error.to_string()),
        }
    }
}

/// A place that needs no lookup.
fn literal(name: &str) -> Option<SocketAddr> {
    name.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    fn at(last: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, last], 7201))
    }

    /// Repeats `find` until all lookups have ended, which can take a while on a busy machine.
    async fn looked_up(names: &mut Names, hosts: &[String]) -> (Vec<SocketAddr>, Vec<String>) {
        loop {
            let found = names.find(hosts, TIMEOUT).await;
            if names.known.values().all(|name| name.lookup.is_none()) {
                return found;
            }
        }
    }

    #[tokio::test]
    async fn a_name_is_resolved_each_time_and_keeps_its_addresses_on_failure() {
        let answer = Arc::new(Mutex::new(Ok(vec![at(1), at(2), at(1)])));
        let resolver = Resolver::of({
            let answer = answer.clone();
            move |_| answer.lock().unwrap().clone().map_err(|()| io::Error::other("no such name"))
        });
        let mut names = Names::new(resolver);
        let hosts = ["db1:7201".to_owned(), "10.0.0.9:7201".to_owned()];
        let (found, troubles) = looked_up(&mut names, &hosts).await;
        assert_eq!((found, troubles.len()), (vec![at(1), at(2), at(9)], 0));
        *answer.lock().unwrap() = Err(());
        let (found, troubles) = looked_up(&mut names, &hosts).await;
        assert_eq!(found, [at(1), at(2), at(9)]);
        assert_eq!(troubles, ["db1:7201: no such name"]);
        *answer.lock().unwrap() = Ok(vec![at(3)]);
        assert_eq!(looked_up(&mut names, &hosts).await, (vec![at(3), at(9)], vec![]));
    }

    #[tokio::test]
    async fn a_slow_lookup_runs_once_and_delays_no_other_address() {
        let (release, held) = std::sync::mpsc::channel::<()>();
        let held = Mutex::new(held);
        let resolver = Resolver::of(move |_| {
            // Block until the test releases this thread.
            held.lock().unwrap().recv().ok();
            Ok(vec![at(1)])
        });
        let mut names = Names::new(resolver);
        let hosts = ["slow:7201".to_owned(), "10.0.0.9:7201".to_owned()];
        for _ in 0..2 {
            let (found, troubles) = names.find(&hosts, TIMEOUT).await;
            assert_eq!((found, troubles.len()), (vec![at(9)], 1));
        }
        drop(release);
        assert_eq!(names.find(&hosts[..1], TIMEOUT).await, (vec![at(1)], vec![]));
    }
}
