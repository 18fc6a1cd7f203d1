//! Publishers and subscribers. Each node's subscriber comes and goes, on a channel of its own, and
//! must get every message that was published while it was subscribed.

use std::collections::BTreeMap;

use synod_engine::{NodeId, SmallMap};
use synod_engines::Wired;
use synod_redis_durable::{Answer, Channel, Commands, Work};

use super::clients::request;
use super::node::{Context, Node};

pub(super) const MESSAGE_ARRIVES: &str = "A Subscriber Misses No Message";

/// The number of the first call here. The calls of the history have lower ones.
pub(super) const FIRST_MESSAGE: u64 = 1 << 32;

/// The messages that each subscriber must still get.
#[derive(Default)]
pub(super) struct Messages {
    calls: u64,
    /// Each message has the time of its acknowledgement in nanoseconds, once there is one.
    due: SmallMap<NodeId, BTreeMap<u64, Option<u64>>>,
}

impl Messages {
    pub(super) fn end_subscription(&mut self, node: NodeId) {
        self.due.remove(&node);
    }
}

/// A node's client for messages. It has one call at a time.
#[derive(Default)]
pub(super) struct Subscriber {
    is_calling: bool,
    /// The call that has begun the current subscription.
    subscription: Option<u64>,
}

fn channel(node: NodeId) -> String {
    format!("channel/{}", node.0)
}

impl Node {
    pub(super) fn begin_message_call<L: Wired>(&mut self, context: &mut Context<'_, L>) {
        let choice = context.rng().below(40);
        if self.subscriber.is_calling || choice > 4 {
            return;
        }
        if choice == 0 && self.subscriber.subscription.is_some() {
            return self.unsubscribe(context);
        }

        let messages = &mut *self.shared.messages.borrow_mut();
        let server = &mut self.server.borrow_mut();
        let number = FIRST_MESSAGE + messages.calls;
        messages.calls += 1;

        // As in the real driver, the response to an empty request acknowledges a subscription.
        let mut commands = Commands::default();
        if choice == 0 {
            server.listen(Channel::Plain, channel(context.node()).as_bytes(), 1);
            self.subscriber.subscription = Some(number);
        } else {
            let target = NodeId(1 + context.rng().below(self.shared.members.len() as u64));
            commands.push(&["PUBLISH", &channel(target), &number.to_string()]);
            messages.due.entry(target).and_modify(|due| _ = due.insert(number, None));
        }
        server.submit(request(number, choice != 0, Work::Pipeline, commands));
        self.subscriber.is_calling = true;
    }

    pub(super) fn end_message_call<L: Wired>(
        &mut self,
        context: &Context<'_, L>,
        number: u64,
        ending: &Answer,
    ) {
        self.subscriber.is_calling = false;
        let Answer::Done(response, _) = ending else { return };

        let messages = &mut *self.shared.messages.borrow_mut();
        if self.subscriber.subscription == Some(number) {
            messages.due.insert(context.node(), BTreeMap::new());
        } else if response.replies.starts_with(b":") {
            let message = messages.due.values_mut().find_map(|due| due.get_mut(&number));
            if let Some(acknowledged_ns) = message {
                *acknowledged_ns = Some(context.now().as_nanos() as u64);
            }
        }
    }

    pub(super) fn receive_message<L: Wired>(&self, context: &Context<'_, L>, message: &[u8]) {
        let number: u64 = String::from_utf8_lossy(message).parse().expect("a message is a number");
        let messages = &mut *self.shared.messages.borrow_mut();
        messages.due.entry(context.node()).and_modify(|due| _ = due.remove(&number));
    }

    pub(super) fn unsubscribe<L: Wired>(&mut self, context: &Context<'_, L>) {
        self.subscriber.subscription = None;
        self.shared.messages.borrow_mut().end_subscription(context.node());
        self.server.borrow_mut().listen(Channel::Plain, channel(context.node()).as_bytes(), 0);
    }

    /// A node that has caught up for the read at `position` has all messages from before that read.
    pub(super) fn check_messages<L: Wired>(&self, context: &mut Context<'_, L>, position: u64) {
        let calls = self.shared.calls.borrow();
        let Some(read) = &calls[position as usize] else { return };
        let messages = self.shared.messages.borrow();
        let mut due = messages.due.get(&context.node()).into_iter().flatten();
        if let Some((number, _)) = due.find(|(_, at_ns)| at_ns.is_some_and(|at| at < read.invoked))
        {
            let detail = format!("node {} lacks message {number}", context.node().0);
            context.violated(MESSAGE_ARRIVES, detail);
        }
    }
}
