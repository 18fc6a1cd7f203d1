//! Divides the process's file descriptors among the ports of all services.
//!
//! A connection needs a slot of its port, and a descriptor from the share of its service. The
//! limits of the ports may therefore add up to more than the process has.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use rustix::process::Resource::Nofile;
use rustix::process::{Rlimit, getrlimit, setrlimit};
use synod_runtime::budget::Resource::Connections;
use synod_runtime::budget::{Account, Budget};

use crate::ConnectionSlots;

/// The usual ceiling of Linux on the open files of a process.
const MAX_FILES: u64 = 1 << 20;
/// An HTTP connection has a second descriptor, to change its timeout during downloads.
pub(crate) const PER_HTTP_CONNECTION: u64 = 2;

/// The descriptors that a node has for clients.
pub(crate) struct DescriptorPool {
    budget: Budget,
    /// The descriptors that all ports need at their limits.
    wanted: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct PortShare {
    account: Account,
    per_connection: u64,
    /// The number of connections that need no room. Watchers of etcd would otherwise keep operators
    /// from the native port, which has the same account.
    min_connections: usize,
}

/// Descriptors that count towards a service until this is dropped.
#[derive(Debug)]
pub(crate) struct Descriptors(Account, u64);

impl DescriptorPool {
    /// Raises the limit on open files as far as the system allows, and sets the budget from it.
    pub(crate) fn new(budget: Budget) -> Self {
        let Rlimit { current, maximum } = getrlimit(Nofile);
        let mut files = current.unwrap_or(MAX_FILES);
        let most = maximum.unwrap_or(MAX_FILES).min(MAX_FILES);
        if files < most && setrlimit(Nofile, Rlimit { current: Some(most), maximum }).is_ok() {
            files = most;
        }

        // The node keeps descriptors for the log, chunks, peers, reserved slots and refused clients.
        let own = (files / 8).clamp(768, 4_096).min(files / 2);
        budget.set_total(Connections, files - own);
        Self { budget, wanted: AtomicU64::new(0) }
    }

    pub(crate) fn add_port(&self, service: &str, slots: &ConnectionSlots, per_connection: u64) {
        let available = self.budget.total(Connections);
        let few = (available / 128).max(16) as usize;
        let account = self.budget.account(service);
        let share = PortShare { account, per_connection, min_connections: few.min(64) };
        if slots.share.set(share).is_err() {
            return;
        }
        // Clients that are being refused must not use up the node's own descriptors.
        slots.overflow.forget_permits(slots.overflow.available_permits().saturating_sub(few));

        let own = u64::from(slots.limits.max) * per_connection;
        let wanted = self.wanted.fetch_add(own, Relaxed) + own;
        if wanted > available && wanted - own <= available {
            tracing::warn!(
                available,
                "the connection limits of all services together exceed the limit on open files, so a \
                 service may refuse clients below its max_connections: raise LimitNOFILE or `ulimit -n`"
            );
        }
    }
}

impl PortShare {
    /// Takes the descriptors of a new connection, at a port that has `open` ones.
    pub(crate) fn take(&self, open: usize) -> Option<Descriptors> {
        let fits =
            open < self.min_connections || self.account.room(Connections) >= self.per_connection;
        fits.then(|| Descriptors::take(&self.account, self.per_connection))
    }

    /// The number of connections that the port can have now, with those that are open.
    pub(crate) fn capacity(&self) -> usize {
        let descriptors =
            self.account.used(Connections).saturating_add(self.account.room(Connections));
        ((descriptors / self.per_connection) as usize).max(self.min_connections)
    }
}

impl Descriptors {
    pub(crate) fn take(account: &Account, count: u64) -> Self {
        account.take(Connections, count);
        Self(account.clone(), count)
    }
}

impl Drop for Descriptors {
    fn drop(&mut self) {
        self.0.give_back(Connections, self.1);
    }
}
