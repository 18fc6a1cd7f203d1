//! The commands between `MULTI` and `EXEC`.

use synod_error::ErrorMessage;
use synod_redis_keyspace::Reply;
use synod_redis_keyspace::command::{Command, Id};

use super::Client;
use crate::access::is_word;

/// The memory that a queued argument or command takes beyond its bytes, with the references to it
/// that `EXEC` makes.
const ITEM_BYTES: usize = 64;
/// The memory that a watched key takes beyond twice its bytes.
pub(crate) const WATCH_BYTES: usize = 256;

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

/// The commands since `MULTI`.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) commands: Vec<Vec<Vec<u8>>>,
    bytes: usize,
    /// Whether a command was refused, so that `EXEC` must fail.
    has_failed: bool,
}

impl Client {
    pub(super) fn transaction_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| queue.bytes) + self.watch_bytes
    }

    /// Makes the next `EXEC` fail, if a transaction is open, and frees its commands.
    pub(crate) fn fail_transaction(&mut self) {
        if let Some(queue) = &mut self.queue {
            *queue = Queue { has_failed: true, ..Queue::default() };
        }
    }

    /// Runs `MULTI`, and refuses the commands of transactions where they make no sense. Returns
    /// whether it has answered.
    pub(crate) fn frame_transaction(&mut self, command: &Command, out: &mut Vec<u8>) -> bool {
        let reply = &mut Reply::new(out, self.protocol);
        match (command.id, self.queue.is_some()) {
            (Id::Multi | Id::Watch, true) => {
                self.fail_transaction();
                reply.error(&not_allowed(command));
            }
            (Id::Multi, false) => {
                self.queue = Some(Queue::default());
                reply.ok();
            }
            (Id::Exec, false) => reply.error("ERR EXEC without MULTI"),
            (Id::Discard, false) => reply.error("ERR DISCARD without MULTI"),
            _ => return false,
        }
        true
    }

    pub(crate) fn enqueue(&mut self, command: &Command, args: &[&[u8]], out: &mut Vec<u8>) {
        let reply = &mut Reply::new(out, self.protocol);
        let bytes = ITEM_BYTES + args.iter().map(|arg| arg.len() + ITEM_BYTES).sum::<usize>();
        let changes_connection = command.id == Id::Client
            && ["restrict", "forward", "reply"].iter().any(|name| is_word(args[1], name));
        if changes_connection
            || matches!(command.id, Id::Auth | Id::Hello | Id::Monitor)
            || command.name.ends_with("subscribe")
        {
            reply.error(&not_allowed(command));
        } else if self.has_room(bytes, reply) {
            if let Some(queue) = self.queue.as_mut().filter(|queue| !queue.has_failed) {
                queue.commands.push(args.iter().map(|arg| arg.to_vec()).collect());
                queue.bytes += bytes;
            }
            return reply.simple("QUEUED");
        }
        self.fail_transaction();
    }

    /// Checks that no command was refused, and that the user may still run all of them.
    pub(crate) fn check_queue(&self, queue: &Queue) -> Result<(), ErrorMessage> {
        if queue.has_failed {
            return Err(ABORTED.into());
        }
        queue.commands.iter().filter(|_| !self.access.is_unlimited()).try_for_each(|args| {
            let args: Vec<_> = args.iter().map(Vec::as_slice).collect();
            let command = Command::find(args[0]).expect("only known commands are queued");
            self.access
                .check(command, &args)
                .map_err(|denial| discarded(&denial.to_string()).into())
        })
    }

    /// Whether the transaction may grow by `bytes`. Otherwise an error is written.
    pub(crate) fn has_room(&self, bytes: usize, reply: &mut Reply<'_>) -> bool {
        let limit = self.front.limits.transaction_bytes;
        let fits = self.transaction_bytes() + bytes <= limit;
        if !fits {
            reply.error(&format!(
                "ERR a transaction and its watched keys take at most {limit} bytes"
            ));
        }
        fits
    }
}

fn not_allowed(command: &Command) -> String {
    format!("ERR Command '{}' not allowed inside a transaction", command.name)
}

pub(crate) fn discarded(why: &str) -> String {
    format!("EXECABORT Transaction discarded because of: {why}")
}
