//! Changes who belongs to a cluster, and who leads it.
//!
//! Each change is a wish that may be repeated: whoever leads is asked until it is fulfilled, and a wish that is fulfilled
//! already is done.

use std::time::{Duration, Instant};

use synod_consensus::{BadChange, Change, Contact, Refusal, Role, Seat};
use synod_engine::NodeId;
use synod_kv::wire::Operation;
use tokio::time::sleep;

use crate::error::{Reason, Trouble};
use crate::nodes::Nodes;
use crate::operator::{Operated, leader_of, operate, status_of};
use crate::options::{Options, bounded};

/// Between two attempts.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// How long one server may take to answer.
pub(crate) const ANSWER: Duration = Duration::from_secs(2);

/// How long a node that was just started may take until it answers.
const BEGINS: Duration = Duration::from_secs(3);

/// How many entries a node may lack that is as good as the others: what comes in while it is asked.
const CLOSE: u64 = 1_000;

/// How long a node may not get on with catching up until it is given up. A large snapshot comes in one piece.
const STANDSTILL: Duration = Duration::from_secs(60);

/// What an operator asked for is not done.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotOperated {
    /// Nobody who could do it can be reached; nothing was changed.
    #[error("{0}")]
    Unreachable(String),
    /// It did not take effect and never will.
    #[error("{0}")]
    NotDone(String),
    /// It may or may not have taken effect; it is safe to try again.
    #[error("{0}")]
    Unknown(String),
}

/// Who looks after a cluster.
///
/// ```no_run
/// # async fn example() -> Result<(), synod_clerk::NotOperated> {
/// use synod_clerk::{Joining, Operator, Options};
///
/// let mut operator = Operator::new(["127.0.0.1:7101"], Options::default());
/// // The node that serves clients there was started with `join = true`. It votes once it has caught up.
/// operator.add("127.0.0.1:7104", Joining::Voter, false).await?;
/// # Ok(())
/// # }
/// ```
pub struct Operator {
    /// Servers of the cluster.
    pub(crate) addresses: Vec<String>,
    /// Where nodes serve clients, as far as a configuration says so.
    known: Vec<(String, NodeId)>,
    options: Options,
    /// When all must be done.
    pub(crate) deadline: Instant,
    /// Whether a node that catches up is waited for as long as it gets on.
    is_patient: bool,
    lacks: Box<dyn FnMut(NodeId, u64) + Send + Sync>,
}

/// As what a node joins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Joining {
    /// It votes once it has caught up.
    Voter,
    /// It receives the log and has no vote.
    Learner,
    /// It votes and never gets the log.
    Arbiter,
}

/// The least that a node has lacked.
#[derive(Default)]
struct Least(Option<u64>);

impl Least {
    /// Whether it has never lacked less.
    fn gets_on(&mut self, behind: u64) -> bool {
        let gets_on = self.0.is_none_or(|least| behind < least);
        self.0 = Some(self.0.map_or(behind, |least| least.min(behind)));
        gets_on
    }
}

impl Operator {
    /// Of the cluster to which these servers belong; done within the time of one call.
    pub fn new<A: Into<String>>(addresses: impl IntoIterator<Item = A>, options: Options) -> Self {
        Self {
            addresses: addresses.into_iter().map(A::into).collect(),
            known: Vec::new(),
            deadline: Instant::now() + bounded(Duration::from_millis(options.timeout_ms)),
            options,
            is_patient: false,
            lacks: Box::new(|_, _| {}),
        }
    }

    /// Who also knows where these nodes serve clients.
    #[must_use]
    pub fn knowing(mut self, known: impl IntoIterator<Item = (String, NodeId)>) -> Self {
        self.known.extend(known);
        self
    }

    /// Who is done by then, whatever comes.
    #[must_use]
    pub fn until(self, deadline: Instant) -> Self {
        Self { deadline, ..self }
    }

    /// Who waits longer for a node that catches up, for as long as it gets on.
    #[must_use]
    pub fn patient(self) -> Self {
        Self { is_patient: true, ..self }
    }

    /// Who tells how many entries a node lacks that catches up.
    #[must_use]
    pub fn telling(self, lacks: impl FnMut(NodeId, u64) + Send + Sync + 'static) -> Self {
        Self { lacks: Box::new(lacks), ..self }
    }

    /// How all nodes are; waits no longer than `most`.
    pub async fn nodes(&self, most: Duration) -> Nodes {
        Nodes::ask(&self.addresses, &self.known, &self.rest(most)).await
    }

    /// How all nodes are, once one of them leads.
    ///
    /// # Errors
    /// [`NotOperated`] if none does in time.
    pub async fn led(&self) -> Result<Nodes, NotOperated> {
        loop {
            let nodes = self.nodes(ANSWER).await;
            let Err(why) = nodes.led() else { return Ok(nodes) };
            if Instant::now() + PAUSE >= self.deadline {
                return Err(why.and("nothing was changed"));
            }
            sleep(PAUSE).await;
        }
    }

    /// Takes in the node that serves clients at `address`, and waits until it is ready. Clients are not sent to one that
    /// is `hidden`, and it never leads.
    ///
    /// # Errors
    /// [`NotOperated`].
    pub async fn add(
        &mut self,
        address: &str,
        joining: Joining,
        hidden: bool,
    ) -> Result<(), NotOperated> {
        let (node, mut contact) = self.newcomer(address).await?;
        if hidden || joining == Joining::Arbiter {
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

    /// Lets the node at `address` take the seat of `old`, which may be the same node with a new directory, and waits until
    /// it is ready. Who hid, or was an arbiter, is followed by one.
    ///
    /// # Errors
    /// [`NotOperated`].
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
            // With the same directory it keeps its seat, and is found at its new address. Whether that is
            // so of a founder, the leader knows.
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
    ///
    /// # Errors
    /// [`NotOperated`].
    pub async fn change(&mut self, wishes: Vec<Change>) -> Result<(), NotOperated> {
        self.ask(Operation::Change(wishes)).await
    }

    /// Waits until every service has the members of the cluster. They take them over by themselves, whether anybody waits or
    /// not. A node that does not host a service holds up nobody.
    ///
    /// # Errors
    /// [`NotOperated`] if one has not in time.
    pub async fn followed(&self) -> Result<(), NotOperated> {
        loop {
            let nodes = self.nodes(ANSWER).await;
            let services = nodes.services();
            let Some(last) = services.iter().find(|service| !service.has_followed()) else {
                return Ok(());
            };
            if Instant::now() + PAUSE >= self.deadline {
                let steps: Vec<_> = last.changes.iter().map(Change::to_string).collect();
                return Err(NotOperated::NotDone(format!(
                    "the members of the cluster are changed, and {} takes them over yet ({}); it goes on by itself: \
                     `synod status` shows how",
                    last.name,
                    steps.join(", ")
                )));
            }
            sleep(PAUSE).await;
        }
    }

    /// Hands leadership over, to this node or else to the best one.
    ///
    /// # Errors
    /// [`NotOperated`].
    pub async fn lead(&mut self, node: Option<NodeId>) -> Result<(), NotOperated> {
        self.ask(Operation::Transfer(node)).await
    }

    /// The options for a call that may take the time that is left, and no more than `most`.
    pub(crate) fn rest(&self, most: Duration) -> Options {
        let left = self.deadline.saturating_duration_since(Instant::now()).min(most);
        Options { timeout_ms: left.as_millis() as u64, ..self.options.clone() }
    }

    /// Who serves at `address`, in its own words.
    async fn newcomer(&self, address: &str) -> Result<(NodeId, Contact), NotOperated> {
        let begin = Instant::now();
        loop {
            let options = self.rest(ANSWER);
            match status_of(address, &options).await {
                Ok(report) => return Ok((report.log.node, report.contact)),
                // It may just have been started.
                Err(_) if options.timeout_ms > 0 && begin.elapsed() < BEGINS => sleep(PAUSE).await,
                Err(error) => {
                    return Err(NotOperated::Unreachable(format!(
                        "{address} cannot be asked who it is: {error}; nothing was changed; start the node \
                         first (`synod node`, with `join = true` in its configuration)"
                    )));
                }
            }
        }
    }

    /// Asks whoever leads, until it is done or can never be.
    async fn ask(&mut self, operation: Operation) -> Result<(), NotOperated> {
        let (mut least, mut is_unknown, mut is_unreachable) = (Least::default(), false, false);
        let mut trouble = String::from("nobody answered");
        while Instant::now() < self.deadline {
            let options = self.rest(ANSWER);
            let leader = match leader_of(self.addresses.clone(), &options).await {
                Ok(leader) => leader,
                Err(error) => {
                    is_unreachable = matches!(error.0, Reason::Deadline(Trouble::Unreachable(_)));
                    trouble = error.to_string();
                    sleep(PAUSE).await;
                    continue;
                }
            };
            match operate(&leader, &operation, &options).await {
                Ok(Operated::Done) => return Ok(()),
                Ok(Operated::Refused { refusal, .. }) => match refusal {
                    Refusal::BadChange(BadChange::Unchanged) => return Ok(()),
                    // It was slow, and may still take over.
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
            sleep(PAUSE).await;
        }
        let told =
            |fate: &str| format!("not done in time: {trouble}; {fate}; it is safe to try again");
        let unchanged = "nothing was changed by this step";
        Err(match (is_unknown, is_unreachable) {
            (true, _) => NotOperated::Unknown(told("it may or may not have taken effect")),
            (false, true) => NotOperated::Unreachable(told(unchanged)),
            (false, false) => NotOperated::NotDone(told(unchanged)),
        })
    }

    /// Whether a voter is there that may lead, and to which this hands over. Writes wait during each attempt, so none
    /// is repeated for a node that is gone.
    async fn has_successor(&self, operation: &Operation) -> bool {
        let Operation::Transfer(named) = operation else { return false };
        let nodes = self.nodes(ANSWER).await;
        let may_lead = nodes.members.iter().filter(|it| it.seat == Seat::Voter && it.priority > 0);
        may_lead.filter_map(|member| nodes.report(member.node)).any(|report| match named {
            Some(named) => report.log.node == *named,
            None => report.log.role != Role::Leader,
        })
    }

    /// Waits until the node at `address`, which was taken in, has applied what the others have.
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
            if Instant::now() + PAUSE >= self.deadline {
                return Err(NotOperated::NotDone(format!(
                    "the node at {address} is a member, and not ready yet: {how}; `synod status` shows \
                     how it gets on"
                )));
            }
            sleep(PAUSE).await;
        }
    }

    /// Tells how far a node is. As long as it gets on, a patient operator waits.
    fn catches_up(&mut self, least: &mut Least, node: NodeId, behind: u64) {
        (self.lacks)(node, behind);
        if least.gets_on(behind) && self.is_patient {
            self.deadline = Instant::now() + STANDSTILL;
        }
    }
}

impl NotOperated {
    /// The same, with more to say.
    fn and(self, more: &str) -> Self {
        match self {
            Self::Unreachable(what) => Self::Unreachable(format!("{what}; {more}")),
            Self::NotDone(what) => Self::NotDone(format!("{what}; {more}")),
            Self::Unknown(what) => Self::Unknown(format!("{what}; {more}")),
        }
    }
}

/// Makes a node a learner. Who is hidden from clients must not lead, or they would not find the leader.
fn add(node: NodeId, contact: Contact) -> Vec<Change> {
    let never = (!contact.serves_clients()).then_some(Change::Prioritise { node, priority: 0 });
    [Change::Add { node, contact }].into_iter().chain(never).collect()
}
