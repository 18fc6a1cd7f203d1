//! A server of the key-value service: a Raft node, and the store that applies its log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use synod_consensus::{
    Batch, Event as LogEvent, Index, Payload, Refusal, ReplicatedLog, Request, Role, Scripted,
    StateMachine,
};
use synod_engine::{Effect, Engine, Input, NodeId, SmallMap, To, Token, When};
use synod_kv_core::Store;
use synod_kv_core::limits::{MAX_LEASE_MS, MAX_TICK_MS, MIN_LEASE_MS};
use synod_kv_core::message::{Answer, Command, Query, Rejected, Response, SessionId};

use super::message::{Call, Message, Reply};
use super::node::{CLIENTS, Config, Context, Event, Log, SERVERS, Timer};

const SHOWN_ENTRIES: usize = 40;

#[derive(Clone)]
pub(super) struct Server {
    pub(super) log: Log,
    /// Lost in a crash, and rebuilt from the log with its table of duplicates.
    store: Store,
    /// The requests that this server has passed to its log.
    waiting: BTreeMap<Token, Call>,
    last_token: u64,
    /// The last write of each client that changed the store. The store keeps its own table private.
    executed: SmallMap<NodeId, Call>,
    keys: BTreeSet<String>,
    sessions_expire: bool,
}

impl Server {
    pub(super) fn new(config: &Config) -> Self {
        // A session's id is the index at which it is opened. Here that is the client's node.
        let mut store = Store::new().with_rules(config.store_rules);
        let mut open = Vec::new();
        let sessions_expire = config.sessions_expire;
        let lease_ms = if sessions_expire { MIN_LEASE_MS } else { MAX_LEASE_MS };
        synod_codec::encode(&Command::Open { lease_ms }, &mut open);
        for client in CLIENTS {
            store.apply(Index(client.0), &open);
        }

        let log = Log::new(synod_raft::Config::with_rules(config.node, SERVERS, config.log_rules));
        let (waiting, executed, keys) = Default::default();
        Self { log, store, waiting, last_token: 0, executed, keys, sessions_expire }
    }

    pub(super) fn set_clock(&self, context: &mut Context<'_>) {
        if self.sessions_expire && self.store.sessions() > 0 {
            context.set_timer(Timer::Clock, Duration::from_millis(MAX_TICK_MS));
        }
    }

    /// Lets time pass through the log, so that all servers end a session at the same index.
    pub(super) fn tick(&mut self, context: &mut Context<'_>) {
        self.set_clock(context);
        if self.log.status().role == Role::Leader {
            let tick = synod_codec::to_vec(&Command::Tick { elapsed_ms: MAX_TICK_MS });
            self.last_token += 1;
            let (token, request) = (Token(self.last_token), Request::Propose(tick.into()));
            self.step_log(context, Input::Request { token, request });
        }
    }

    pub(super) fn view(&self) -> Value {
        let mut view = synod_lab::log::view(&self.log, SHOWN_ENTRIES);
        let batches = self.log.entries();
        let calls = batches.iter().flat_map(Batch::iter).filter_map(|(index, payload)| {
            let Payload::Command(command) = payload else { return None };
            Some((index.0, Call::decode(command)))
        });
        let calls: BTreeMap<u64, Option<Call>> = calls.collect();
        for entry in view["entries"].as_array_mut().into_iter().flatten() {
            if let Some(call) = entry["index"].as_u64().and_then(|index| calls.get(&index)) {
                entry["text"] = call.as_ref().map_or("tick".into(), ToString::to_string).into();
                entry["short"] = call.as_ref().map_or("tick".into(), Call::id).into();
            }
        }

        let values = self.keys.iter().map(|key| (key.clone(), json!(self.get(key))));
        view["store"] = Value::Object(values.collect());
        // With a limit of 0 bytes, the store names every session that keeps a reply.
        let sessions = self.store.largest_sessions(0);
        let rows =
            self.executed.values().filter(|call| sessions.contains(&SessionId(call.client.0)));
        view["table"] = rows.map(Call::id).collect();
        view.as_object_mut().map(|fields| fields.remove("applies"));
        view
    }

    /// Passes a request to the log. Duplicates are found when they are applied, because only then
    /// do all servers agree on the table.
    pub(super) fn serve(&mut self, context: &mut Context<'_>, call: Call) {
        self.last_token += 1;
        let token = Token(self.last_token);
        let request = call.encode().map_or(Request::Read, Request::Propose);
        self.waiting.insert(token, call);
        self.step_log(context, Input::Request { token, request });
    }

    /// Steps the log, and performs its effects. `Context::embed` takes no engine that has tasks.
    pub(super) fn step_log(&mut self, context: &mut Context<'_>, input: Input<Log>) {
        let mut effects = Vec::new();
        let now = context.now();
        self.log.step(&mut synod_engine::Context::new(now, context.random(), &mut effects), input);

        let mut applied = None;
        for effect in effects {
            match effect {
                Effect::Persist(record) => context.persist(record),
                Effect::Send { to: To::Node(to), message, when: When::Now } => {
                    context.send_now(to, Message::Raft(message));
                }
                Effect::Send { to: To::Node(to), message, .. } => {
                    context.send(to, Message::Raft(message));
                }
                Effect::SetTimer { timer, after } => context.set_timer(Timer::Raft(timer), after),
                Effect::CancelTimer(timer) => context.cancel_timer(Timer::Raft(timer)),
                Effect::Emit { event, .. } => {
                    applied = event.reaches().or(applied);
                    self.handle(context, event);
                }
                Effect::Send { to: To::Others, .. }
                | Effect::StartTask { .. }
                | Effect::AbortTask(_) => {
                    unreachable!("Raft names each receiver, and a log this short needs no task")
                }
            }
        }
        if let Some(index) = applied {
            self.step_log(context, Input::Applied(index.0));
        }
    }

    fn handle(&mut self, context: &mut Context<'_>, event: LogEvent) {
        match event {
            LogEvent::Committed { ref batch, ref own } => {
                context.emit(Event::Log(event.clone()));
                for (index, payload) in batch.iter() {
                    let Payload::Command(command) = payload else { continue };
                    let reply = self.apply(context, index, command);
                    let token = own.iter().find(|(proposed, _)| *proposed == index);
                    if let Some((_, token)) = token {
                        self.answer(context, *token, |_, _| reply);
                    }
                }
            }
            LogEvent::ReadReady { tokens, .. } => {
                for token in tokens {
                    self.answer(context, token, |this, call| {
                        Some(Reply::Value(this.get(&call.key)))
                    });
                }
            }
            LogEvent::Refused { token, refusal: Refusal::NotLeader { leader } } => {
                self.answer(context, token, |_, _| Some(Reply::WrongLeader(leader)));
            }
            LogEvent::Refused { token, .. } | LogEvent::Unknown { token } => {
                self.answer(context, token, |_, _| Some(Reply::WrongLeader(None)));
            }
            _ => {}
        }
    }

    /// Applies a committed command. Returns the reply to its client, if one may wait for it.
    fn apply(&mut self, context: &mut Context<'_>, index: Index, command: &[u8]) -> Option<Reply> {
        let (revision, sessions) = (self.store.revision(), self.store.sessions());
        let response = self.store.apply(index, command);
        if self.store.sessions() < sessions {
            context.emit(Event::Expired(sessions - self.store.sessions()));
        }

        // A tick has no client.
        let call = Call::decode(command)?;
        if response == Response::Rejected(Rejected::NoSession) {
            context.emit(Event::Refused(call));
            return Some(Reply::NoSession);
        }
        if self.store.revision() == revision {
            context.emit(Event::Duplicate(call));
        } else {
            self.keys.insert(call.key.clone());
            let is_repeat = self.executed.insert(call.client, call.clone()).as_ref() == Some(&call);
            context.emit(Event::Applied { call, is_repeat });
        }
        // The store refuses a copy whose client has moved on. No client waits for it.
        matches!(response, Response::Written(_)).then_some(Reply::Written)
    }

    fn answer(
        &mut self,
        context: &mut Context<'_>,
        token: Token,
        reply: impl FnOnce(&Self, &Call) -> Option<Reply>,
    ) {
        let Some(call) = self.waiting.remove(&token) else { return };
        if let Some(reply) = reply(self, &call) {
            context.send(call.client, Message::Reply { number: call.number, reply });
        }
    }

    fn get(&self, key: &str) -> Option<String> {
        let Answer::Value { entry, .. } =
            self.store.read(&Query::Get { key: key.to_owned().into() })
        else {
            unreachable!("a query has the answer of its name")
        };
        entry.map(|entry| String::from_utf8_lossy(&entry.value).into_owned())
    }
}
