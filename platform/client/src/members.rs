//! Changes the membership and the leader of a cluster.
//!
//! Each change is idempotent. The request is retried at the current leader until it succeeds, and a
//! change that is already in effect counts as success.

use std::time::{Duration, Instant};

use synod_api::wire::Operation;
use synod_consensus::{BadChange, Change, Contact, MemberRole, Refusal, Role};
use synod_engine::NodeId;
use tokio::time::sleep;

use crate::connection::OpenError;
use crate::error::{Reason, Trouble};
use crate::nodes::Nodes;
use crate::operator::{Operated, leader_of, operate, status_of};
use crate::options::{Options, bounded};

/// Pause between two attempts.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// Timeout for one server's answer.
pub(crate) const ANSWER: Duration = Duration::from_secs(2);

/// Time that must be left for a repeated attempt, unless a tenth of the call timeout is less.
const MIN_ATTEMPT_TIME: Duration = Duration::from_millis(500);

/// Time allowed for a newly started node to begin answering.
const BEGINS: Duration = Duration::from_secs(3);

/// Lag in entries at which a node counts as caught up. Allows for writes that arrive during the
/// check.
const CLOSE: u64 = 1_000;

/// Timeout for a catching-up node that makes no progress. A large snapshot counts as one step.
const STANDSTILL: Duration = Duration::from_secs(60);

/// An operator request that was not completed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotOperated {
    /// No node that could execute the request is reachable. Nothing was changed.
    #[error("{0}")]
    Unreachable(String),
    /// The request did not take effect and never will.
    #[error("{0}")]
    NotDone(String),
    /// The request may or may not have taken effect. Retrying is safe.
    #[error("{0}")]
    Unknown(String),
}

/// A client for administering a cluster.
///
/// ```no_run
/// # async fn example() -> Result<(), synod_client::NotOperated> {
/// use synod_client::{Joining, Operator, Options, Visibility};
///
/// let mut operator = Operator::new(["127.0.0.1:7101"], Options::default());
/// // The node that serves clients there was started with `join = true`. It votes once it has caught up.
/// operator.add("127.0.0.1:7104", Joining::Voter, Visibility::Listed).await?;
/// # Ok(())
/// # }
/// ```
pub struct Operator {
    /// Servers of the cluster.
    pub(crate) addresses: Vec<String>,
    /// Client addresses of nodes, from a configuration.
    known: Vec<(String, NodeId)>,
    options: Options,
    /// The deadline of all operations.
    pub(crate) deadline: Instant,
    /// Whether the deadline is extended while a catching-up node makes progress.
    is_patient: bool,
    accepts_data_loss: bool,
    lacks: Box<dyn FnMut(NodeId, u64) + Send + Sync>,
}

/// Whether clients learn the address of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Visibility {
    /// The node is advertised to clients.
    Listed,
    /// The node is not advertised to clients, and never leads.
    Hidden,
}

impl Visibility {
    /// The visibility of a member with this contact. A founding member has none, and is listed.
    pub fn of(contact: Option<&Contact>) -> Self {
        if contact.is_none_or(Contact::serves_clients) { Self::Listed } else { Self::Hidden }
    }
}

/// The role in which a node joins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Joining {
    /// The node votes once it has caught up.
    Voter,
    /// The node receives the log and has no vote.
    Learner,
    /// The node votes and never receives the log.
    Arbiter,
}

/// The smallest lag of a node seen so far.
#[derive(Default)]
struct Least(Option<u64>);

impl Least {
    /// Records a lag. Returns whether it is a new minimum.
    fn gets_on(&mut self, behind: u64) -> bool {
        let gets_on = self.0.is_none_or(|least| behind < least);
        self.0 = Some(self.0.map_or(behind, |least| least.min(behind)));
        gets_on
    }
}

impl Operator {
    /// Creates an operator for the cluster of these servers. The deadline is one call timeout from
    /// now.
    pub fn new<A: Into<String>>(addresses: impl IntoIterator<Item = A>, options: Options) -> Self {
        Self {
            addresses: addresses.into_iter().map(A::into).collect(),
            known: Vec::new(),
            deadline: Instant::now() + bounded(Duration::from_millis(options.timeout_ms)),
            options,
            is_patient: false,
            accepts_data_loss: false,
            lacks: Box::new(|_, _| {}),
        }
    }

    /// Adds known client addresses of nodes.
    pub fn knowing(mut self, known: impl IntoIterator<Item = (String, NodeId)>) -> Self {
        self.known.extend(known);
        self
    }

    pub fn until(self, deadline: Instant) -> Self {
        Self { deadline, ..self }
    }

    /// Extends the deadline for as long as a catching-up node makes progress.
    pub fn patient(self) -> Self {
        Self { is_patient: true, ..self }
    }

    /// Lets removals drop the last copies of data. Otherwise the leader refuses them.
    pub fn accepting_data_loss(self) -> Self {
        Self { accepts_data_loss: true, ..self }
    }

    /// Sets a callback that receives the lag of a catching-up node, in entries.
    pub fn on_lag(self, lacks: impl FnMut(NodeId, u64) + Send + Sync + 'static) -> Self {
        Self { lacks: Box::new(lacks), ..self }
    }

    /// Returns the status of all nodes, waiting at most `most`.
    pub async fn nodes(&self, most: Duration) -> Nodes {
        Nodes::ask(&self.addresses, &self.known, &self.rest(most)).await
    }

    /// Waits for a leader, then returns the status of all nodes.
    /// Fails with [`NotOperated`] if no node leads before the deadline.
    pub async fn led(&self) -> Result<Nodes, NotOperated> {
        let mut reported = None;
        loop {
            let nodes = self.nodes(ANSWER).await;
            let Err(why) = nodes.led() else { return Ok(nodes) };
            // A denial by nodes of which none has reported already states that nothing was changed.
            let why = match why {
                NotOperated::NotDone(_) if nodes.newest().is_none() => why,
                why => why.and("nothing was changed"),
            };
            let errors = || nodes.iter().map(|node| node.report.as_ref().err());

            // A report or a denial explains more than the timeout of a later attempt.
            if errors().any(|error| error.is_none_or(OpenError::is_denial)) {
                reported = Some(why.clone());
            }
            // A denial by one node is not final, because its list of users may be out of date.
            let is_denied = errors().all(|error| error.is_some_and(OpenError::is_lasting_denial));
            if is_denied || !self.may_retry() {
                return Err(reported.unwrap_or(why));
            }
            sleep(PAUSE).await;
        }
    }

    /// Adds the node with client address `address`, and waits until it is ready.
    pub async fn add(
        &mut self,
        address: &str,
        joining: Joining,
        visibility: Visibility,
    ) -> Result<(), NotOperated> {
        let (node, mut contact) = self.newcomer(address).await?;
        if visibility == Visibility::Hidden || joining == Joining::Arbiter {
            contact.client_address.clear();
        }
        if joining == Joining::Arbiter {
            self.change(vec![Change::AddArbiter { node, contact }]).await?;
        } else {
            self.change(add(node, contact)).await?;
        }
        if joining == Joining::Voter {
            self.change(vec![Change::Promote(node)]).await?;
        }
        self.ready(address).await
    }

    /// Replaces `old` with the node at `address`, and waits until that node is ready. It may be the
    /// same node with a new directory. The replacement of a hidden node or an arbiter inherits that
    /// role.
    pub async fn replace(&mut self, old: NodeId, address: &str) -> Result<(), NotOperated> {
        let (new, mut contact) = self.newcomer(address).await?;
        let members = self.led().await?.members;
        let mut seats =
            [old, new].into_iter().filter_map(|node| members.member(node)?.contact.as_ref());
        if seats.any(|contact| !contact.serves_clients()) {
            contact.client_address.clear();
        }
        if members.is_arbiter(old) || members.is_arbiter(new) {
            self.change(vec![Change::Remove(old)]).await?;
            self.change(vec![Change::AddArbiter { node: new, contact }]).await?;
        } else if new == old {
            let seated = members.member(old).and_then(|member| member.contact.as_ref());
            // A node with the same directory keeps its role and only changes its address. For a
            // founding member, only the leader knows whether the directory is the same.
            let has_moved = match seated {
                Some(seated) => seated.incarnation == contact.incarnation,
                None => !contact.incarnation.is_newcomer(),
            };
            if !has_moved {
                self.change(vec![Change::Remove(old)]).await?;
            }
            self.change(add(new, contact)).await?;
            self.change(vec![Change::Promote(new)]).await?;
        } else {
            self.change(add(new, contact)).await?;
            self.change(vec![Change::Promote(new), Change::Remove(old)]).await?;
        }
        self.ready(address).await
    }

    /// Changes the members.
    pub async fn change(&mut self, changes: Vec<Change>) -> Result<(), NotOperated> {
        self.ask(Operation::Change { changes, accepts_loss: self.accepts_data_loss }).await
    }

    /// Waits until every service has adopted the cluster's membership. Services do so whether or
    /// not a caller waits. Nodes that do not host a service are ignored for it.
    /// Fails with [`NotOperated`] if a service has not done so by the deadline.
    pub async fn followed(&self) -> Result<(), NotOperated> {
        let mut pending = String::from("no node has reported on the services");
        loop {
            let nodes = self.nodes(ANSWER).await;
            let services = nodes.services();
            match services.iter().find(|service| !service.has_followed()) {
                Some(last) => {
                    let steps: Vec<_> = last.changes.iter().map(Change::to_string).collect();
                    pending = format!("{} takes them over yet ({})", last.name, steps.join(", "));
                }
                None if nodes.iter().any(|node| node.report.is_ok()) => return Ok(()),
                // Without any report, the empty list of services proves nothing.
                None => {}
            }
            if !self.may_retry() {
                return Err(NotOperated::NotDone(format!(
                    "the members of the cluster are changed, and {pending}; it goes on by itself: \
                     `synod status` shows how"
                )));
            }
            sleep(PAUSE).await;
        }
    }

    /// Hands leadership over, to this node or else to the best one.
    pub async fn lead(&mut self, node: Option<NodeId>) -> Result<(), NotOperated> {
        self.ask(Operation::Transfer { to: node }).await
    }

    /// The options for a call that may take the time that is left, and no more than `most`.
    pub(crate) fn rest(&self, most: Duration) -> Options {
        let left = self.deadline.saturating_duration_since(Instant::now()).min(most);
        Options { timeout_ms: left.as_millis() as u64, ..self.options.clone() }
    }

    /// Whether time is left for a pause and another attempt. An attempt that the deadline cuts
    /// short would replace a server's refusal by a timeout, or by an unknown outcome.
    pub(crate) fn may_retry(&self) -> bool {
        Instant::now() + PAUSE + MIN_ATTEMPT_TIME.min(self.options.timeout() / 10) < self.deadline
    }

    /// Asks the node at `address` for its id and contact details.
    async fn newcomer(&self, address: &str) -> Result<(NodeId, Contact), NotOperated> {
        let begin = Instant::now();
        loop {
            match status_of(address, &self.rest(ANSWER)).await {
                Ok(report) => return Ok((report.log.node, report.contact)),
                // The node may have just been started.
                Err(_) if self.may_retry() && begin.elapsed() < BEGINS => sleep(PAUSE).await,
                Err(error) => {
                    return Err(NotOperated::Unreachable(format!(
                        "{address} does not report its identity: {error}; nothing was changed; start the node \
                         first (`synod node`, with `join = true` in its configuration)"
                    )));
                }
            }
        }
    }

    /// Retries `operation` at the current leader until success, a final refusal or the deadline.
    async fn ask(&mut self, operation: Operation) -> Result<(), NotOperated> {
        let (mut least, mut is_unknown, mut is_unreachable) = (Least::default(), false, false);
        let mut trouble = String::from("nobody answered");
        let mut was_reached = false;
        let mut may_begin = Instant::now() < self.deadline;
        while may_begin {
            let options = self.rest(ANSWER);
            let leader = match leader_of(self.addresses.clone(), &options).await {
                Ok(leader) => leader,
                Err(error) => {
                    // The last attempt may be too short for any answer, although the cluster runs.
                    is_unreachable = !was_reached
                        && matches!(error.0, Reason::Deadline(Trouble::Unreachable(_)));
                    trouble = error.to_string();
                    may_begin = self.may_retry();
                    sleep(PAUSE).await;
                    continue;
                }
            };
            was_reached = true;
            match operate(&leader, &operation, &options).await {
                Ok(Operated::Done) => return Ok(()),
                Ok(Operated::Refused { refusal, .. }) => match refusal {
                    Refusal::BadChange(BadChange::Unchanged) => return Ok(()),
                    // The transfer target was slow and may still take over.
                    Refusal::NoSuccessor if self.has_successor(&operation).await => {
                        (is_unknown, trouble) = (true, refusal.to_string());
                    }
                    Refusal::BadChange(_) | Refusal::NoSuccessor => {
                        let what = format!("{refusal}; nothing was changed");
                        return Err(NotOperated::NotDone(what));
                    }
                    _ => {
                        if let Refusal::NotCaughtUp { node, behind } = refusal {
                            self.catches_up(&mut least, node, behind);
                        }
                        (is_unreachable, trouble) = (false, refusal.to_string());
                    }
                },
                Ok(Operated::Unknown) => {
                    (is_unknown, trouble) = (true, "the leader was lost meanwhile".into());
                }
                Err(error) if error.is_denial() && !is_unknown => {
                    return Err(NotOperated::NotDone(format!(
                        "{error}; nothing was changed by this step"
                    )));
                }
                Err(error) => (is_unknown, trouble) = (true, format!("{leader}: {error}")),
            }
            may_begin = self.may_retry();
            sleep(PAUSE).await;
        }
        let describe = |effect: &str| {
            format!("not done in time: {trouble}; {effect}; it is safe to try again")
        };
        let unchanged = "nothing was changed by this step";
        Err(match (is_unknown, is_unreachable) {
            (true, _) => NotOperated::Unknown(describe("it may or may not have taken effect")),
            (false, true) => NotOperated::Unreachable(describe(unchanged)),
            (false, false) => NotOperated::NotDone(describe(unchanged)),
        })
    }

    /// Whether an eligible transfer target is reachable. Each attempt blocks writes, so a transfer
    /// to a dead node is not retried.
    async fn has_successor(&self, operation: &Operation) -> bool {
        let Operation::Transfer { to: named } = operation else { return false };
        let nodes = self.nodes(ANSWER).await;
        let may_lead =
            nodes.members.iter().filter(|it| it.seat == MemberRole::Voter && it.priority > 0);
        may_lead.filter_map(|member| nodes.report(member.node)).any(|report| match named {
            Some(named) => report.log.node == *named,
            None => report.log.role != Role::Leader,
        })
    }

    /// Waits until the newly added node at `address` has caught up.
    async fn ready(&mut self, address: &str) -> Result<(), NotOperated> {
        let mut least = Least::default();
        loop {
            let nodes = self.nodes(ANSWER).await;
            let how = match status_of(address, &self.rest(ANSWER)).await {
                Ok(report) => {
                    let (node, lag) = (report.log.node, nodes.lag(&report));
                    if nodes.members.is_arbiter(node) || report.is_ready && lag <= CLOSE {
                        return Ok(());
                    }
                    self.catches_up(&mut least, node, lag);
                    format!("it lacks {lag} entries")
                }
                Err(error) => error.to_string(),
            };
            if !self.may_retry() {
                return Err(NotOperated::NotDone(format!(
                    "the node at {address} is a member, and not ready yet: {how}; `synod status` shows \
                     how it gets on"
                )));
            }
            sleep(PAUSE).await;
        }
    }

    /// Reports a node's lag. If `is_patient` is set, progress extends the deadline.
    fn catches_up(&mut self, least: &mut Least, node: NodeId, behind: u64) {
        (self.lacks)(node, behind);
        if least.gets_on(behind) && self.is_patient {
            self.deadline = Instant::now() + STANDSTILL;
        }
    }
}

impl NotOperated {
    /// Appends `more` to the message.
    fn and(self, more: &str) -> Self {
        match self {
            Self::Unreachable(what) => Self::Unreachable(format!("{what}; {more}")),
            Self::NotDone(what) => Self::NotDone(format!("{what}; {more}")),
            Self::Unknown(what) => Self::Unknown(format!("{what}; {more}")),
        }
    }
}

/// The changes that add a learner. A hidden node must not lead, because clients could not find it.
fn add(node: NodeId, contact: Contact) -> Vec<Change> {
    let never = (!contact.serves_clients()).then_some(Change::Prioritise { node, priority: 0 });
    [Change::Add { node, contact }].into_iter().chain(never).collect()
}
