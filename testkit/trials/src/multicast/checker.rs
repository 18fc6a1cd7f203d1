//! Records each member's events and checks them, view by view, with the multicast checker of
//! `synod-check`.
//!
//! Members that move from one view to the next together must agree on all messages of that view.
//! For them, a member that crashed or moved to another view counts as crashed. Its deliveries
//! before the view ended still count for uniform messages.
//!
//! The checker knows every member's path, but a member knows only its own events. A second check
//! therefore compares the two: a member that is listed in two consecutive views must really have
//! made the same step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use synod_check::multicast::{self, Broken, Event as Judged, Rule, Step};
use synod_engine::{Effect, Invariants, NodeId, SmallMap, Sometimes, Stepped, Token, Violation};
use synod_error::{ErrorMessage, bail};
use synod_multicast::{Bounded, Event, Member, Multicast, Order, Rules, ViewId};

use super::catch_up::{Arrival, Ledger, Promise, Survivor};

/// Size of the header that identifies a payload.
pub(super) const HEAD_BYTES: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Message {
    pub(super) number: u64,
    pub(super) order: Order,
    pub(super) uniform: bool,
}

impl Message {
    /// Packs the message's fields into a request token.
    pub(super) fn token(self) -> Token {
        Token(self.number << 3 | (self.order as u64) << 1 | u64::from(self.uniform))
    }

    fn of(Token(token): Token) -> Self {
        let order = Order::ALL[(token >> 1 & 3) as usize];
        Self { number: token >> 3, order, uniform: token & 1 == 1 }
    }

    /// Builds the payload: the token, followed by filler bytes.
    pub(super) fn payload(self, length: usize) -> Bytes {
        let mut payload = self.token().0.to_le_bytes().to_vec();
        payload
            .extend((HEAD_BYTES..length).map(|position| (self.number as usize + position) as u8));
        payload.into()
    }

    /// Parses a payload. Returns `None` if it is corrupted.
    fn read(bytes: &Bytes) -> Option<Self> {
        let message = Self::of(Token(u64::from_le_bytes(*bytes.first_chunk()?)));
        (message.payload(bytes.len()) == *bytes).then_some(message)
    }

    fn name(self) -> Bytes {
        Bytes::copy_from_slice(self.number.to_string().as_bytes())
    }
}

/// The recorded events of all members.
#[derive(Clone, Debug, Default)]
pub(super) struct Checker {
    bounded: Bounded,
    promise: Promise,
    ledger: Ledger,
    /// The process id of each node's current incarnation.
    incarnations: SmallMap<NodeId, u64>,
    count: u64,
    /// The events of each process in each view, in order.
    stays: Vec<Stay>,
    /// The index in `stays` of each process's current view.
    open: BTreeMap<u64, usize>,
}

/// The events of one incarnation of a node in one view.
#[derive(Clone, Debug)]
struct Stay {
    process: u64,
    node: NodeId,
    view: ViewId,
    members: Arc<[Member]>,
    /// Index of the stay that came before this one in the same process.
    previous: Option<usize>,
    did: Vec<Did>,
    end: End,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum End {
    Crashed,
    /// The process was still in this view when the run ended.
    Stays,
    /// Another view began.
    Next(ViewId),
}

#[derive(Clone, Copy, Debug)]
enum Did {
    Sent(Message),
    Delivered { message: Message, is_last: bool },
}

impl Checker {
    pub(super) fn of(bounded: Bounded, promise: Promise) -> Self {
        Self { bounded, promise, ..Self::default() }
    }

    fn record(
        &mut self,
        process: u64,
        node: NodeId,
        event: &Event,
        is_last: bool,
    ) -> Result<&'static str, ErrorMessage> {
        let did = match event {
            Event::View { id, members } => {
                let previous = self.open.insert(process, self.stays.len());
                if let Some(last) = previous {
                    self.stays[last].end = End::Next(*id);
                }
                let (view, members, did, end) = (*id, members.clone(), Vec::new(), End::Stays);
                self.stays.push(Stay { process, node, view, members, previous, did, end });
                return Ok("a view began");
            }
            Event::Sent { token, .. } => {
                let message = Message::of(*token);
                self.ledger.send(process, message.number);
                Did::Sent(message)
            }
            Event::Delivered { payload, order, .. } => {
                let message = Message::read(payload).filter(|message| message.order == *order);
                let message = message.ok_or_else(|| format!("{event} is not what was sent"))?;
                self.ledger.receive(process, message.number, Arrival::Delivered)?;
                Did::Delivered { message, is_last }
            }
            Event::Lost { .. } => return Ok("a message was lost with its sender"),
            Event::Slow { .. } => return Ok("a member was slow"),
            Event::Left => {
                self.gone(process);
                return Ok("a member left");
            }
            Event::Twins(node) => bail!("there is one {node}"),
            Event::Refused { .. } => return Ok("a message was refused"),
            Event::Earlier { payload, .. } => {
                let message = Message::read(payload).ok_or("the past is not what was sent")?;
                self.ledger.receive(process, message.number, Arrival::Earlier)?;
                return Ok("a member was told of the past");
            }
        };
        let stay = self.open.get(&process).ok_or("an event was emitted before the first view")?;
        self.stays[*stay].did.push(did);
        Ok(match did {
            Did::Sent(_) => "a message was sent",
            Did::Delivered { is_last: true, .. } => "delivered as a view ended",
            Did::Delivered { message: Message { uniform: true, .. }, .. } => {
                "uniform delivered before the view ended"
            }
            Did::Delivered { message, .. } => match message.order {
                Order::Unordered => "delivered unordered",
                Order::Fifo => "delivered fifo",
                Order::Causal => "delivered causal",
                Order::Total => "delivered total",
            },
        })
    }

    /// Marks a process as crashed.
    fn gone(&mut self, process: u64) {
        if let Some(stay) = self.open.remove(&process) {
            self.stays[stay].end = End::Crashed;
        }
    }

    /// Checks across all views that no message is delivered twice or without being sent.
    fn integrity(&self) -> Result<(), Broken> {
        let all = self.stays.iter().flat_map(|stay| {
            stay.did.iter().map(|did| match did {
                Did::Sent(message) => sent(stay.process, *message),
                Did::Delivered { message, .. } => delivered(stay.process, *message),
            })
        });
        multicast::check(&all.collect::<Vec<_>>(), &[])
    }

    /// Checks that a member listed in two consecutive views of a process made the same step as that process.
    fn continuity(&self) -> Result<(), ErrorMessage> {
        let mut arrivals = BTreeMap::<ViewId, Vec<(&Stay, &Stay)>>::new();
        for stay in &self.stays {
            if let Some(previous) = stay.previous {
                arrivals.entry(stay.view).or_default().push((stay, &self.stays[previous]));
            }
        }
        for (view, steps) in arrivals {
            for (stay, from) in &steps {
                let seems_to_stay = |node: NodeId| {
                    let mut members = stay.members.iter();
                    members.any(|member| member.node == node && from.members.contains(member))
                };
                let mut origins = steps.iter().map(|(_, origin)| origin);
                if let Some(other) =
                    origins.find(|other| other.view != from.view && seems_to_stay(other.node))
                {
                    bail!(
                        "{} reported that {} moved with it from view {} to {view}, but {} came from {}",
                        stay.node,
                        other.node,
                        from.view,
                        other.node,
                        other.view
                    );
                }
            }
        }
        Ok(())
    }

    /// Checks each view's guarantees, for each group of members that left it the same way.
    fn views(&self) -> Result<(), (ViewId, Broken)> {
        let mut views = BTreeMap::<ViewId, Vec<&Stay>>::new();
        self.stays.iter().for_each(|stay| views.entry(stay.view).or_default().push(stay));
        for (view, stays) in views {
            let ends: BTreeSet<_> = stays.iter().map(|stay| stay.end).collect();
            let check_order = |end: End| {
                Order::ALL.into_iter().try_for_each(|order| check_order(&stays, end, order))
            };
            let mut together = ends.into_iter().filter(|end| *end != End::Crashed);
            together.try_for_each(check_order).map_err(|broken| (view, broken))?;
        }
        Ok(())
    }
}

fn sent(process: u64, message: Message) -> Judged {
    Judged { process, does: Step::Send { message: message.name(), to: None } }
}

fn delivered(process: u64, message: Message) -> Judged {
    Judged { process, does: Step::Deliver { message: message.name() } }
}

/// Checks the messages of one order in a view, for the members that left the view as `end` describes.
fn check_order(stays: &[&Stay], end: End, order: Order) -> Result<(), Broken> {
    let is_used = |did: &Did| match did {
        Did::Sent(message) | Did::Delivered { message, .. } => message.order == order,
    };
    if !stays.iter().flat_map(|stay| &stay.did).any(is_used) {
        return Ok(());
    }
    // Each rule decides which deliveries count of members that left the view another way.
    let history = |counts: &dyn Fn(&Stay, bool) -> bool, only_uniform: bool| {
        let mut events = Vec::new();
        for stay in stays {
            let process = stay.process;
            // A dummy send makes the checker aware of members without events.
            let name = format!("member {process}").into();
            events.push(Judged { process, does: Step::Send { message: name, to: Some(vec![]) } });
            let is_asked =
                |message: &Message| message.order == order && (message.uniform || !only_uniform);
            events.extend(stay.did.iter().filter_map(|did| {
                match did {
                    Did::Sent(message) => is_asked(message).then(|| sent(process, *message)),
                    Did::Delivered { message, is_last } => (is_asked(message)
                        && counts(stay, *is_last))
                    .then(|| delivered(process, *message)),
                }
            }));
            if stay.end != end {
                events.push(Judged { process, does: Step::Crash });
            }
        }
        events
    };
    let rules: &[Rule] = match order {
        Order::Unordered => &[],
        Order::Fifo => &[Rule::Fifo],
        Order::Causal => &[Rule::Fifo, Rule::Causal],
        Order::Total => &[Rule::Total, Rule::Fifo, Rule::Causal],
    };
    let together = history(&|stay, _| stay.end == end, false);
    multicast::check(&together, &[&[Rule::Validity, Rule::Agreement], rules].concat())?;
    // Members that part may end a view in different total orders, but each of them must respect senders and causes.
    let of_each: Vec<_> = rules.iter().copied().filter(|rule| *rule != Rule::Total).collect();
    if !of_each.is_empty() {
        multicast::check(&history(&|_, _| true, false), &of_each)?;
    }
    let by_then = history(&|stay, is_last| stay.end == end || !is_last, true);
    let one_order: &[Rule] = if order == Order::Total { &[Rule::Total] } else { &[] };
    multicast::check(&by_then, &[&[Rule::Uniform], one_order].concat())
}

impl<R: Rules> Invariants<Multicast<R>> for Checker {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Multicast<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        self.bounded.stepped(step, sometimes)?;
        let events =
            step.effects.iter().enumerate().filter_map(|(position, effect)| match effect {
                Effect::Emit { event, .. } => Some((position, event)),
                _ => None,
            });
        let begins = events.clone().filter(|(_, event)| matches!(event, Event::View { .. }));
        let last = begins.map(|(position, _)| position).max().unwrap_or(0);
        let process = self.incarnations.get(&step.node).copied().unwrap_or(0);
        for (position, event) in events {
            let point =
                self.record(process, step.node, event, position < last).map_err(|detail| {
                    Violation { invariant: "Integrity", detail: format!("{}: {detail}", step.node) }
                })?;
            sometimes.reached(point);
        }
        Ok(())
    }

    fn recovered(&mut self, node: NodeId, _engine: &Multicast<R>) -> Result<(), Violation> {
        self.count += 1;
        if let Some(dead) = self.incarnations.insert(node, self.count) {
            self.gone(dead);
        }
        Ok(())
    }

    fn checkpoint<'a>(
        &mut self,
        nodes: &mut dyn Iterator<Item = (NodeId, &'a Multicast<R>)>,
    ) -> Result<(), Violation>
    where
        Multicast<R>: 'a,
    {
        let violation = |broken: &Broken, detail| {
            let invariant = match broken.rule {
                Rule::Integrity => "Integrity",
                Rule::Validity => "Validity",
                Rule::Agreement => "Agreement",
                Rule::Uniform => "Uniform",
                Rule::Fifo => "FIFO order",
                Rule::Causal => "Causal order",
                Rule::Total => "Total order",
            };
            Violation { invariant, detail }
        };
        self.integrity().map_err(|broken| violation(&broken, broken.detail.clone()))?;
        self.views().map_err(|(view, broken)| {
            violation(&broken, format!("in view {view}, {}", broken.detail))
        })?;
        self.continuity()
            .map_err(|why| Violation { invariant: "Continuity", detail: why.into() })?;
        let survivors = nodes.filter(|(_, engine)| !engine.has_left()).map(|(node, engine)| {
            let process = self.incarnations.get(&node).copied().unwrap_or(0);
            let has_restarted =
                self.stays.iter().any(|stay| stay.node == node && stay.process != process);
            Survivor { node, process, has_restarted, missed: engine.missed() }
        });
        let result = self.ledger.check(self.promise, &survivors.collect::<Vec<_>>());
        result.map_err(|why| Violation { invariant: "Catch-up", detail: why.into() })
    }
}
