//! Detects two processes with the same node identity, caused by a copied directory.
//!
//! Each makes promises that the other does not know, so neither can be relied on. Their messages
//! look alike, but there are two signs: a hello names the dialling process, and a node never dials
//! a peer with which it has a session.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use synod_engine::{Incarnation, NodeId};
use synod_io::sync::lock;
use tracing::error;

/// Processes of a peer that are remembered.
const MAX_PROCESSES: usize = 4;

/// Number of dials during one session that indicates a second process. One or two may come from a
/// peer that lost a session which this node still considers open.
const MAX_CALLS: u32 = 3;

/// Time after which a duplicate that was not seen again is forgotten.
const FORGET: Duration = Duration::from_secs(10);

/// The peers that call.
#[derive(Debug, Default)]
pub(crate) struct DuplicateDetector(Mutex<BTreeMap<NodeId, Caller>>);

#[derive(Debug)]
struct Caller {
    incarnation: Incarnation,
    /// Recent process ids, the newest last.
    processes: VecDeque<u32>,
    /// A session, and the number of dials during it.
    calls: (u64, u32),
    /// The last time a duplicate was detected.
    duplicated_at: Option<Instant>,
}

impl DuplicateDetector {
    /// Records a dial by `peer` from `process`.
    pub(crate) fn called(
        &self,
        peer: NodeId,
        incarnation: Incarnation,
        process: u32,
        from: IpAddr,
    ) {
        self.record(peer, incarnation, from, |caller| {
            if caller.processes.back() == Some(&process) {
                return false;
            }
            // A process that ended never comes back.
            let is_back = caller.processes.contains(&process);
            caller.processes.retain(|known| *known != process);
            caller.processes.push_back(process);
            if caller.processes.len() > MAX_PROCESSES {
                caller.processes.pop_front();
            }
            is_back
        });
    }

    /// Records a dial by `peer` while `session` is open.
    pub(crate) fn called_again(
        &self,
        peer: NodeId,
        incarnation: Incarnation,
        session: u64,
        from: IpAddr,
    ) {
        self.record(peer, incarnation, from, |caller| {
            let calls = if caller.calls.0 == session { caller.calls.1 + 1 } else { 1 };
            caller.calls = (session, calls);
            calls >= MAX_CALLS
        });
    }

    fn record(
        &self,
        peer: NodeId,
        incarnation: Incarnation,
        from: IpAddr,
        is_duplicated: impl FnOnce(&mut Caller) -> bool,
    ) {
        let mut callers = lock(&self.0);
        let caller = callers.entry(peer).or_insert_with(|| Caller::new(incarnation));
        if caller.incarnation != incarnation {
            *caller = Caller::new(incarnation);
        }
        if !is_duplicated(caller) {
            return;
        }
        if !caller.is_duplicated() {
            error!(
                %peer,
                %from,
                "two processes are this node, and neither can be relied on: its directory was copied; stop the copy"
            );
        }
        caller.duplicated_at = Some(Instant::now());
    }

    /// The peers that are two processes.
    pub(crate) fn now(&self) -> Vec<NodeId> {
        let callers = lock(&self.0);
        callers.iter().filter(|(_, caller)| caller.is_duplicated()).map(|(peer, _)| *peer).collect()
    }
}

impl Caller {
    fn new(incarnation: Incarnation) -> Self {
        Self { incarnation, processes: VecDeque::new(), calls: (0, 0), duplicated_at: None }
    }

    fn is_duplicated(&self) -> bool {
        self.duplicated_at.is_some_and(|duplicated_at| duplicated_at.elapsed() < FORGET)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const PEER: NodeId = NodeId(2);
    const INCARNATION: Incarnation = Incarnation(7);
    const FROM: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn after(processes: &[u32]) -> Vec<NodeId> {
        let duplicates = DuplicateDetector::default();
        processes.iter().for_each(|process| duplicates.called(PEER, INCARNATION, *process, FROM));
        duplicates.now()
    }

    #[test]
    fn a_returning_process_id_reveals_a_duplicate() {
        assert!(after(&[5, 5, 6, 6, 7, 8, 9, 10]).is_empty(), "it was started again and again");
        assert_eq!(after(&[5, 6, 5]), [PEER]);
    }

    #[test]
    fn repeated_dials_during_a_session_reveal_a_duplicate() {
        let duplicates = DuplicateDetector::default();
        for session in [1, 1, 2, 2, 3] {
            duplicates.called_again(PEER, INCARNATION, session, FROM);
        }
        assert!(duplicates.now().is_empty(), "a session may be over for one side only");
        (0..2).for_each(|_| duplicates.called_again(PEER, INCARNATION, 3, FROM));
        assert_eq!(duplicates.now(), [PEER]);
        duplicates.called(PEER, Incarnation(8), 5, FROM);
        assert!(duplicates.now().is_empty(), "its directory was replaced");
    }
}
