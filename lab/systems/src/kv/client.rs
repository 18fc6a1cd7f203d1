//! A client of the key-value service. It sends one request until some server answers it.

use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::NodeId;

use super::message::{Call, Message, Reply};
use super::node::{Context, Event, SERVERS, Timer};

/// Longer than an election, so that the next server may know the new leader.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(super) struct Client {
    call: Option<Call>,
    /// The position in [`SERVERS`] of the server that this client takes for the leader.
    server: usize,
    /// Whether the client has followed a server's hint since its last timeout.
    has_followed: bool,
    last_reply: Option<Reply>,
}

impl Client {
    pub(super) fn is_busy(&self) -> bool {
        self.call.is_some()
    }

    pub(super) fn view(&self) -> Value {
        json!({
            "role": "client",
            "request": self.call.as_ref().map(ToString::to_string),
            "server": SERVERS[self.server],
            "reply": self.last_reply.as_ref().map(ToString::to_string),
        })
    }

    pub(super) fn begin(&mut self, context: &mut Context<'_>, call: Call) {
        context.send(SERVERS[self.server], Message::Request(call.clone()));
        context.set_timer(Timer::Retry, TIMEOUT);
        self.call = Some(call);
        self.has_followed = false;
        self.last_reply = None;
    }

    /// Tries the next server. The client cannot know whether the request or the reply was lost.
    pub(super) fn retry(&mut self, context: &mut Context<'_>) {
        self.server = (self.server + 1) % SERVERS.len();
        self.has_followed = false;
        self.resend(context);
    }

    pub(super) fn receive(
        &mut self,
        context: &mut Context<'_>,
        from: NodeId,
        number: u64,
        reply: Reply,
    ) {
        let Some(call) = self.call.clone().filter(|call| call.number == number) else { return };
        let position = |node| SERVERS.iter().position(|server| *server == node);
        if let Reply::WrongLeader(leader) = reply {
            // Two servers may name each other, so one hint per timeout is followed.
            if let Some(server) = leader.and_then(position).filter(|_| !self.has_followed) {
                self.server = server;
                self.has_followed = true;
                self.resend(context);
            }
            return;
        }

        self.server = position(from).unwrap_or(self.server);
        self.call = None;
        self.last_reply = Some(reply.clone());
        context.cancel_timer(Timer::Retry);
        context.emit(Event::Returned(call, reply));
    }

    fn resend(&self, context: &mut Context<'_>) {
        let Some(call) = &self.call else { return };
        context.send(SERVERS[self.server], Message::Request(call.clone()));
        context.set_timer(Timer::Retry, TIMEOUT);
        context.emit(Event::Resent(call.clone(), SERVERS[self.server]));
    }
}
