//! A node's clients. They run on the node, so that the history has the tightest times that any
//! client could observe.

use std::time::Duration;

use synod_check::{Operation, Return};
use synod_engines::Wired;
use synod_redis_durable::{Answer as Ending, Commands, ReplyRoom, Request, Work};
use synod_redis_keyspace::Protocol;

use super::history::{Answer, Call, Step};
use super::node::{Context, Node};

/// A job's number is this plus the position of its call. Lengths of lists stay below it, so a job is
/// not mistaken for one.
pub(super) const FIRST_JOB: u64 = 1_000;
/// Writes move on to a new queue after this many calls. Few of unknown outcome then share one, which
/// keeps the checker's search short.
const CALLS_PER_QUEUE: u64 = 25;

pub(super) fn request(connection: u64, may_write: bool, work: Work, commands: Commands) -> Request {
    Request {
        connection,
        protocol: Protocol::Resp2,
        database: 0,
        rights: None,
        may_write,
        work,
        commands,
        room: None,
        is_monitored: false,
        follows: None,
    }
}

impl Node {
    pub(super) fn begin_call<L: Wired>(&mut self, context: &mut Context<'_, L>) {
        let position = self.shared.calls.borrow().len() as u64;
        let (newest, mut call) =
            (position / CALLS_PER_QUEUE, Call::draw(context.rng(), 2, FIRST_JOB + position));
        if call.step == Step::Count && position.is_multiple_of(2) {
            call.step = Step::Peek;
        }
        call.queue = match call.step {
            Step::Lock | Step::Peek => 0,
            Step::Read => context.rng().below(newest + 1).max(newest.saturating_sub(4)),
            _ => newest.saturating_sub(call.queue),
        };
        let operation = Operation::unknown(position, context.now().as_nanos() as u64, call);
        self.shared.calls.borrow_mut().push(Some(operation));

        // Some calls have no room for their reply, so that the leader keeps that or undoes them.
        let room_bytes = if context.rng().below(4) == 0 { 0 } else { 1 << 10 };
        self.send_call(position, call, room_bytes, None);
    }

    fn send_call(&mut self, position: u64, call: Call, room_bytes: usize, follows: Option<u64>) {
        let room = ReplyRoom { bytes: room_bytes, max_bytes: usize::MAX };
        let (words, mut commands) = (call.commands(""), Commands::default());
        words.iter().for_each(|args| commands.push(args));
        let mut work = Work::Pipeline;
        if words.len() > 1 && position.is_multiple_of(2) {
            let transaction = std::mem::take(&mut commands);
            commands.push_transaction(0, &transaction);
        } else if words.len() > 1 {
            work = Work::Transaction(0);
        }
        // An earlier reply makes the call the rest of a confirmed pipeline.
        if work == Work::Pipeline && room_bytes == 0 && !position.is_multiple_of(3) {
            let mut pipeline = Commands::default();
            pipeline.push_replies(b"+OK\r\n");
            commands.visit(|args, _| {
                pipeline.push(args);
                true
            });
            commands = pipeline;
        }
        self.in_flight.insert(position, None);
        let mut request = request(position, !call.is_read(), work, commands);
        request.room = Some(room);
        request.follows = follows;

        // Some reads go straight to the leader, which must answer them too.
        let server = &mut self.server.borrow_mut();
        if work == Work::Pipeline && !position.is_multiple_of(5) && server.begin_read(&request) {
            self.reads.insert(position, request);
        } else {
            server.submit(request);
        }
    }

    pub(super) fn finish_read<L: Wired>(
        &mut self,
        context: &mut Context<'_, L>,
        position: u64,
        is_current: bool,
    ) {
        let request = self.reads.remove(&position).expect("the read has begun");
        let response = if is_current { self.server.borrow_mut().read(&request) } else { None };
        let Some(response) = response else {
            context.reached("read passed to the leader");
            self.server.borrow_mut().submit(request);
            return;
        };

        context.reached("read from own keys");
        self.check_messages(context, position);
        self.end_call(context, position, Ending::Done(response, request.commands));
    }

    pub(super) fn end_call<L: Wired>(
        &mut self,
        context: &mut Context<'_, L>,
        position: u64,
        ending: Ending,
    ) {
        let has_waited = self.in_flight.remove(&position).flatten().is_some();
        let shared = self.shared.clone();
        let recorded = &mut shared.calls.borrow_mut()[position as usize];
        let is_refusal = |reply: &[u8]| {
            reply.starts_with(b"-") && String::from_utf8_lossy(reply).contains("MISCONF")
        };
        match (ending, recorded.as_mut()) {
            (Ending::Done(response, _), Some(call)) if !is_refusal(&response.replies) => {
                if let Some(bytes) = response.needed_bytes {
                    context.reached("reply without room");
                    return self.send_call(position, call.input, bytes, response.continuation);
                }
                if let Some((timeout_ms, command)) = response.blocked {
                    let wait = request(position, true, Work::Wait, command);
                    let request = self.server.borrow_mut().submit(wait);
                    self.in_flight.insert(
                        position,
                        Some((request, context.now() + Duration::from_millis(timeout_ms))),
                    );
                    return;
                }
                if has_waited && !response.replies.is_empty() {
                    context.reached("blocked client served");
                }
                self.has_recovered |=
                    self.shared.is_calm.get() && matches!(call.input.step, Step::Push(_));
                call.returned = Some(Return {
                    at: context.now().as_nanos() as u64,
                    output: Answer::of(&response.replies),
                });
            }
            (Ending::Unknown, _) => {}
            _ => *recorded = None,
        }
    }
}
