//! A hand-written model of Basic Paxos ("Paxos Made Simple") as stateright actors. It omits
//! everything that only a real server needs.
//!
//! Each server is an acceptor and proposes its first client's value. It learns the chosen value
//! when a majority accepts its own proposal, or from another server. The clients are stateright's:
//! each writes once, then reads at another server.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use stateright::Expectation;
use stateright::actor::register::{RegisterActor, RegisterMsg};
use stateright::actor::{Actor, ActorModel, Id, Network, Out, majority, model_peers};
use stateright::semantics::LinearizabilityTester;
use stateright::semantics::register::Register;

const SERVERS: usize = 3;

type Ballot = (u32, Id);
/// A value, with the request and the client that it answers.
type Wish = (u64, Id, char);
type Proposal = (Ballot, Wish);

/// The messages between servers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Word {
    Prepare(Ballot),
    Promise(Ballot, Option<Proposal>),
    Accept(Proposal),
    Accepted(Ballot),
    Refused(Ballot),
    Chosen(Proposal),
}

/// Options that make the minimal model behave more like synod's engine.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Habits {
    /// Whether clients are local to their servers. If so, they get no reply message and do not
    /// read.
    pub(crate) has_local_users: bool,
    /// Whether a request with an outdated ballot gets a refusal.
    pub(crate) refuses: bool,
}

#[derive(Clone)]
pub(crate) struct Server {
    peers: Vec<Id>,
    habits: Habits,
}

#[derive(Clone, Default, PartialEq, Hash, Debug)]
pub(crate) struct Memory {
    /// The highest ballot that it knows.
    ballot: Ballot,
    accepted: Option<Proposal>,
    is_chosen: bool,
    /// The value that this server proposes.
    wish: Option<Wish>,
    promises: BTreeMap<Id, Option<Proposal>>,
    acceptances: BTreeSet<Id>,
}

impl Actor for Server {
    type Msg = RegisterMsg<u64, char, Word>;
    type State = Memory;
    type Timer = ();
    type Random = ();
    type Storage = ();

    fn on_start(&self, _: Id, _: &Option<()>, _: &mut Out<Self>) -> Memory {
        Memory::default()
    }

    fn on_msg(
        &self,
        id: Id,
        memory: &mut Cow<'_, Memory>,
        from: Id,
        message: Self::Msg,
        out: &mut Out<Self>,
    ) {
        match message {
            RegisterMsg::Get(request) => {
                if let (true, Some((_, (.., value)))) = (memory.is_chosen, memory.accepted) {
                    out.send(from, RegisterMsg::GetOk(request, value));
                }
            }
            _ if memory.is_chosen => {}
            RegisterMsg::Put(request, value) if memory.wish.is_none() => {
                let memory = memory.to_mut();
                memory.wish = Some((request, from, value));
                memory.ballot = (memory.ballot.0 + 1, id);
                memory.promises = BTreeMap::from([(id, memory.accepted)]);
                self.tell_all(out, Word::Prepare(memory.ballot));
            }
            RegisterMsg::Internal(word) => self.hear(id, memory, from, word, out),
            RegisterMsg::Put(..) | RegisterMsg::PutOk(_) | RegisterMsg::GetOk(..) => {}
        }
    }
}

impl Server {
    fn tell_all(&self, out: &mut Out<Self>, word: Word) {
        out.broadcast(&self.peers, &RegisterMsg::Internal(word));
    }

    fn hear(
        &self,
        id: Id,
        memory: &mut Cow<'_, Memory>,
        from: Id,
        word: Word,
        out: &mut Out<Self>,
    ) {
        let majority = majority(SERVERS);
        match word {
            Word::Prepare(ballot) if ballot > memory.ballot => {
                memory.to_mut().ballot = ballot;
                out.send(from, RegisterMsg::Internal(Word::Promise(ballot, memory.accepted)));
            }
            Word::Promise(ballot, accepted) if ballot == memory.ballot => {
                let memory = memory.to_mut();
                memory.promises.insert(from, accepted);
                if memory.promises.len() == majority {
                    // A value that may already be chosen takes precedence.
                    let known = memory.promises.values().flatten().max();
                    let wish = known.map(|(_, wish)| *wish).or(memory.wish);
                    memory.wish = wish;
                    memory.accepted = wish.map(|wish| (ballot, wish));
                    memory.acceptances.insert(id);
                    memory.accepted.iter().for_each(|it| self.tell_all(out, Word::Accept(*it)));
                }
            }
            Word::Accept(proposal) if proposal.0 >= memory.ballot => {
                let memory = memory.to_mut();
                (memory.ballot, memory.accepted) = (proposal.0, Some(proposal));
                out.send(from, RegisterMsg::Internal(Word::Accepted(proposal.0)));
            }
            Word::Prepare(ballot) | Word::Accept((ballot, _)) if self.habits.refuses => {
                out.send(from, RegisterMsg::Internal(Word::Refused(ballot)));
            }
            Word::Accepted(ballot) if ballot == memory.ballot => {
                let memory = memory.to_mut();
                memory.acceptances.insert(from);
                if let (true, Some(proposal)) =
                    (memory.acceptances.len() == majority, memory.accepted)
                {
                    memory.is_chosen = true;
                    self.tell_all(out, Word::Chosen(proposal));
                    let (request, client, _) = proposal.1;
                    if !self.habits.has_local_users {
                        out.send(client, RegisterMsg::PutOk(request));
                    }
                }
            }
            Word::Chosen(proposal) => {
                let memory = memory.to_mut();
                (memory.ballot, memory.accepted) = (proposal.0, Some(proposal));
                memory.is_chosen = true;
            }
            Word::Prepare(_)
            | Word::Promise(..)
            | Word::Accept(_)
            | Word::Accepted(_)
            | Word::Refused(_) => {}
        }
    }
}

/// A model of three servers and `clients` clients, whose answers must be those of a single
/// register.
pub(crate) fn model(
    habits: Habits,
    clients: usize,
) -> ActorModel<RegisterActor<Server>, (), LinearizabilityTester<Id, Register<char>>> {
    let server = |at| RegisterActor::Server(Server { peers: model_peers(at, SERVERS), habits });
    let client = RegisterActor::Client { put_count: 1, server_count: SERVERS };
    ActorModel::new((), LinearizabilityTester::new(Register(char::default())))
        .actors((0..SERVERS).map(server))
        .actors(std::iter::repeat_n(client, clients))
        .init_network(Network::new_unordered_nonduplicating([]))
        .property(Expectation::Always, "one register", |_, state| {
            state.history.serialized_history().is_some()
        })
        .record_msg_in(RegisterMsg::record_returns)
        .record_msg_out(RegisterMsg::record_invocations)
}
