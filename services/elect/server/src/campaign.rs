//! A node's part in an election, for any algorithm: the current leader, and this node's deadline
//! for acting as leader.

mod setup;
mod silent;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use synod_election::{Leadership, Request};
use synod_engine::{Engine, NodeId, Token};
use synod_runtime::{AnyNode, HostedEngine, Operation, StopReason, solo};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::config::{Config, Error};
use crate::group::Group;
use crate::options::CampaignOptions;
use crate::successor::candidates;

/// Maximum time that a leader which leaves the election waits for its successor.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LeaderStatus {
    pub leadership: Option<Leadership>,
    /// The time until which this node may act as the leader; `None` if it may not.
    pub until: Option<Instant>,
}

/// A node's participation in an election, which runs on its own thread.
pub struct Campaign {
    /// The current leadership. The receiver is notified of changes.
    pub standing: watch::Receiver<LeaderStatus>,
    controls: mpsc::Sender<Control>,
    ended: watch::Receiver<Option<StopReason>>,
    /// Whether a command may be running. The leadership is then never handed over.
    is_lease_in_use: Arc<AtomicBool>,
    /// Whether a request for a new leadership is queued or in progress.
    is_reelecting: Arc<AtomicBool>,
    /// The highest offset of epochs that this node or a peer has.
    pub(crate) epochs_above: Arc<AtomicU64>,
    /// Set whenever a message arrives, in an election without a log.
    pub(crate) has_received: Arc<AtomicBool>,
    /// The replicated log, if the algorithm has one.
    pub(crate) group: Option<Group>,
}

/// A request from the node to its election. Each may name the preferred successor.
enum Control {
    /// Replace this leadership with a new one, of this node or another.
    Reelect(Leadership, Option<NodeId>),
    /// Leave the election.
    Stop(Option<NodeId>),
}

impl Campaign {
    /// Joins the election. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// [`Error::Peers`] and [`Error::Start`].
    pub fn start(config: &Config) -> Result<Self, Error> {
        Self::start_with(config, &CampaignOptions::default())
    }

    /// Like [`start`](Self::start), with options.
    ///
    /// # Errors
    /// Also [`Error::Senseless`], if the options do not fit the algorithm or the directory.
    pub fn start_with(config: &Config, options: &CampaignOptions) -> Result<Self, Error> {
        options.check(config)?;
        setup::start(config, options)
    }

    /// Spawns the task that forwards requests to a running election and records why it stops.
    fn supervise<E: Election>(
        standing: watch::Receiver<LeaderStatus>,
        election: E,
        epochs_above: Arc<AtomicU64>,
    ) -> Self {
        let (controls, mut received) = mpsc::channel(1);
        let (stop_reason, ended) = watch::channel(None);
        let now = standing.clone();
        let is_lease_in_use = Arc::new(AtomicBool::new(false));
        let in_use = is_lease_in_use.clone();
        let may_hand_over = move || !in_use.load(Ordering::SeqCst);
        let is_reelecting = Arc::new(AtomicBool::new(false));
        let reelecting = is_reelecting.clone();
        synod_io::task::spawn(async move {
            let leave = |election: E, successor| {
                // A node that is dropped or panics has not waited for its command.
                let hands_over = may_hand_over();
                async move {
                    if hands_over {
                        election.hand_over(successor).await;
                    }
                    election.leave().await
                }
            };
            let reason = loop {
                tokio::select! {
                    control = received.recv() => match control {
                        Some(Control::Reelect(leadership, successor)) => {
                            // That leadership may have ended by now.
                            let is_current = now.borrow().leadership == Some(leadership);
                            if is_current && may_hand_over() {
                                election.reelect(successor).await;
                            }
                            reelecting.store(false, Ordering::SeqCst);
                        }
                        Some(Control::Stop(successor)) => break leave(election, successor).await,
                        None => break leave(election, None).await,
                    },
                    reason = election.stopped() => break reason,
                }
            };
            stop_reason.send_replace(Some(reason));
        });
        Self {
            standing,
            controls,
            ended,
            is_lease_in_use,
            is_reelecting,
            epochs_above,
            has_received: Arc::default(),
            group: None,
        }
    }

    /// Sets whether a command may be running, which forbids handovers.
    pub(crate) fn set_lease_in_use(&self, is_in_use: bool) {
        self.is_lease_in_use.store(is_in_use, Ordering::SeqCst);
    }

    /// Requests a new leadership, with a new epoch, to replace `leadership`.
    pub fn reelect(&self, leadership: Leadership) {
        self.reelect_to(leadership, None);
    }

    /// Like [`reelect`](Self::reelect), but a replicated log hands over to `successor`. Returns
    /// false, and does nothing, while an earlier request is in progress.
    pub(crate) fn reelect_to(&self, leadership: Leadership, successor: Option<u64>) -> bool {
        // The send fails only if the election is ending.
        let request = Control::Reelect(leadership, successor.map(NodeId));
        !self.is_reelecting.swap(true, Ordering::SeqCst) && self.controls.try_send(request).is_ok()
    }

    /// Waits for the election to end, and returns the reason.
    pub async fn ended(&mut self) -> StopReason {
        match self.ended.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or(StopReason::Shutdown),
            Err(_) => {
                StopReason::Fatal("the election task exited unexpectedly; this is a bug".into())
            }
        }
    }

    /// Leaves the election. A leader first hands over, if the algorithm supports it.
    pub async fn stop(&mut self) -> StopReason {
        self.stop_for(None).await
    }

    /// Like [`stop`](Self::stop), but a replicated log hands over to `successor`.
    pub(crate) async fn stop_for(&mut self, successor: Option<u64>) -> StopReason {
        // The send fails only if the election has already ended.
        self.controls.send(Control::Stop(successor.map(NodeId))).await.ok();
        self.ended().await
    }
}

/// A running election of any algorithm.
trait Election: Send + 'static {
    /// Starts a new leadership, if possible.
    fn reelect(&self, successor: Option<NodeId>) -> impl Future<Output = ()> + Send;

    /// Lets another node take over at once, if the algorithm supports that.
    fn hand_over(&self, successor: Option<NodeId>) -> impl Future<Output = ()> + Send;

    /// Waits until it stops by itself.
    fn stopped(&self) -> impl Future<Output = StopReason> + Send;

    /// Leaves the election. A lease is left to expire.
    fn leave(self) -> impl Future<Output = StopReason> + Send;
}

impl<E: HostedEngine + Engine<Request = Request>> Election for solo::Node<E> {
    async fn reelect(&self, _: Option<NodeId>) {
        // If the node is too busy, the request is repeated later.
        self.request(Token(0), Request::Elect).ok();
    }

    async fn hand_over(&self, _: Option<NodeId>) {}

    async fn stopped(&self) -> StopReason {
        self.stopped().await
    }

    async fn leave(self) -> StopReason {
        self.shutdown().await
    }
}

/// The elections of a replicated log: a node, and its only group.
struct LogElection {
    node: AnyNode,
    group: Group,
    /// The last epoch in which this node began a transfer.
    resigned_epoch: Arc<AtomicU64>,
    leader_timeout: Duration,
    /// Dropping this sender ends the publication of the leadership.
    _alive: oneshot::Sender<()>,
}

impl LogElection {
    /// The transfer is refused if no node can take over. This node then keeps leading.
    async fn transfer(&self, successor: Option<NodeId>, limit: Duration) {
        let handle = &self.group.handle;
        self.resigned_epoch.store(handle.status().log.epoch.0, Ordering::SeqCst);
        timeout(limit, handle.operate(Operation::Transfer(successor))).await.ok();
    }
}

impl Election for LogElection {
    async fn reelect(&self, successor: Option<NodeId>) {
        let best = || {
            let ranked =
                candidates(&self.group.handle.status(), &self.group.state.borrow(), |_| false);
            ranked.first().map(|candidate| NodeId(candidate.node))
        };
        // The log gives a transfer up after one leader timeout, and refuses the next until then.
        self.transfer(successor.or_else(best), self.leader_timeout + HANDOVER_TIMEOUT).await;
    }

    async fn hand_over(&self, successor: Option<NodeId>) {
        self.transfer(successor, HANDOVER_TIMEOUT).await;
    }

    async fn stopped(&self) -> StopReason {
        self.node.stopped().await
    }

    async fn leave(self) -> StopReason {
        self.node.shutdown().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An election that records whether it was asked to hand over, and never ends a transfer.
    struct Recorder(Arc<AtomicBool>);

    impl Election for Recorder {
        async fn reelect(&self, _: Option<NodeId>) {
            std::future::pending::<()>().await;
        }

        async fn hand_over(&self, _: Option<NodeId>) {
            self.0.store(true, Ordering::SeqCst);
        }

        async fn stopped(&self) -> StopReason {
            std::future::pending().await
        }

        async fn leave(self) -> StopReason {
            StopReason::Shutdown
        }
    }

    #[tokio::test]
    async fn no_second_successor_is_queued_behind_a_transfer() {
        let leadership = Leadership { epoch: synod_consensus::Epoch(1), leader: NodeId(1) };
        let (_publisher, standing) =
            watch::channel(LeaderStatus { leadership: Some(leadership), until: None });
        let campaign = Campaign::supervise(standing, Recorder(Arc::default()), Arc::default());
        assert!(campaign.reelect_to(leadership, Some(2)));
        while campaign.controls.capacity() == 0 {
            tokio::task::yield_now().await;
        }
        assert!(!campaign.reelect_to(leadership, Some(3)));
    }

    #[tokio::test]
    async fn a_dropped_campaign_hands_over_only_if_no_command_runs() {
        for is_in_use in [false, true] {
            let handed_over = Arc::new(AtomicBool::new(false));
            let standing = watch::channel(LeaderStatus::default()).1;
            let election = Recorder(handed_over.clone());
            let campaign = Campaign::supervise(standing, election, Arc::default());
            campaign.set_lease_in_use(is_in_use);
            let mut ended = campaign.ended.clone();
            drop(campaign);
            ended.wait_for(Option::is_some).await.expect("a reason");
            assert_eq!(handed_over.load(Ordering::SeqCst), !is_in_use);
        }
    }
}
