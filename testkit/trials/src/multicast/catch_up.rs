//! Checks catch-up at the end of a run, when all running members are in one view again.

use std::collections::BTreeMap;

use synod_engine::{NodeId, SmallMap};
use synod_error::{ErrorMessage, bail, message};

/// The guarantee that catch-up must meet in a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Promise {
    /// Catch-up is switched off.
    #[default]
    Nothing,
    /// A member knows how many messages it lacks, counted from the first one of each sender that it delivered.
    GapsAreCounted,
    /// The members keep all messages of the run, so none may be lacking.
    NoGaps,
}

/// A member that runs at the end.
pub(super) struct Survivor<'a> {
    pub(super) node: NodeId,
    pub(super) process: u64,
    /// Whether the node crashed before. Messages of its earlier processes may be permanently lost.
    pub(super) has_restarted: bool,
    /// The counts of missed messages that it reports.
    pub(super) missed: &'a SmallMap<NodeId, u64>,
}

/// Whether a process received a message by normal delivery, or as an earlier message during
/// catch-up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Arrival {
    Delivered,
    Earlier,
}

/// The messages that each process sent and received, in any view.
#[derive(Clone, Debug, Default)]
pub(super) struct Ledger {
    sent: BTreeMap<u64, Vec<u64>>,
    received: BTreeMap<(u64, u64), Arrival>,
}

impl Ledger {
    pub(super) fn send(&mut self, process: u64, message: u64) {
        self.sent.entry(process).or_default().push(message);
    }

    /// Records an arrival. Fails if the process has the message already.
    pub(super) fn receive(
        &mut self,
        process: u64,
        message: u64,
        how: Arrival,
    ) -> Result<(), ErrorMessage> {
        match self.received.insert((process, message), how) {
            None => Ok(()),
            Some(_) => Err(message!("message {message} was delivered twice")),
        }
    }

    pub(super) fn check(
        &self,
        promise: Promise,
        survivors: &[Survivor<'_>],
    ) -> Result<(), ErrorMessage> {
        for receiver in survivors {
            for sender in survivors {
                let sent = self.sent.get(&sender.process).into_iter().flatten();
                let arrivals = sent.map(|message| self.received.get(&(receiver.process, *message)));
                let reported = receiver.missed.get(&sender.node).copied().unwrap_or(0);
                let (lacking, allowed) = match promise {
                    Promise::Nothing => return Ok(()),
                    Promise::GapsAreCounted => {
                        let since = arrivals.skip_while(|how| *how != Some(&Arrival::Delivered));
                        (since.filter(Option::is_none).count(), reported)
                    }
                    Promise::NoGaps => (arrivals.filter(Option::is_none).count(), 0),
                };
                if lacking as u64 > allowed || reported > allowed && !sender.has_restarted {
                    bail!(
                        "{} lacks {lacking} messages of {} and reports {reported} as missed",
                        receiver.node,
                        sender.node
                    );
                }
            }
        }
        Ok(())
    }
}
