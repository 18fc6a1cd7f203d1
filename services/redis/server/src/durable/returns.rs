//! Puts popped items back if their reply has certainly reached no client.
//!
//! The commands that do so are ordinary writes, which run once also across a change of the leader.
//! The pops of scripts and transactions stay, because their other effects cannot be taken back.

use std::sync::Arc;
use std::time::Duration;

use synod_redis_client::reply;
use synod_redis_durable::{Answer, Commands, Request, Work, parse_database};
use synod_redis_keyspace::Protocol;
use synod_redis_keyspace::command::{Command, Id};
use tokio::time::sleep;

use super::node::Node;
use crate::access::is_word;

/// Pause before the next attempt, if there was no leader or no room.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The inverse of one pop.
pub(super) struct Return {
    /// The position of the pop's reply in the connection's output.
    pub(super) position: usize,
    database: u8,
    command: Commands,
}

/// Appends the strings and scores of a reply, whatever their nesting.
fn flatten<'a>(value: &'a [u8], strings: &mut Vec<&'a [u8]>) {
    let double = || value.strip_prefix(b",").map(<[u8]>::trim_ascii_end);
    strings.extend(reply::bulk(value).or_else(double));
    reply::elements(value).for_each(|element| flatten(element, strings));
}

/// The command that puts back what a pop has taken, at the same end.
fn inverse(command: &Command, args: &[&[u8]], value: &[u8]) -> Option<Commands> {
    let name = match command.id {
        Id::Lpop | Id::Blpop => "LPUSH",
        Id::Rpop | Id::Brpop => "RPUSH",
        // The end follows the keys, so no key is mistaken for it.
        Id::Lmpop | Id::Blmpop => {
            let end = args.get(command.key_positions(args).last()? + 1)?;
            if is_word(end, "left") { "LPUSH" } else { "RPUSH" }
        }
        Id::Zpopmin | Id::Zpopmax | Id::Bzpopmin | Id::Bzpopmax | Id::Zmpop | Id::Bzmpop => "ZADD",
        Id::Spop => "SADD",
        _ => return None,
    };

    // The reply of a pop with several keys starts with the one that it has used.
    let mut strings = Vec::new();
    if matches!(command.id, Id::Lpop | Id::Rpop | Id::Zpopmin | Id::Zpopmax | Id::Spop) {
        strings.push(*args.get(1)?);
    }
    flatten(value, &mut strings);
    let (key, items) = strings.split_first().filter(|(_, items)| !items.is_empty())?;

    let mut words = vec![name.as_bytes(), *key];
    if name == "ZADD" {
        // A member that was added again meanwhile keeps its newer score.
        words.push(b"NX");
    }
    // The last item returns first, and each score comes before its member.
    words.extend(items.iter().rev());
    let mut inverse = Commands::default();
    inverse.push(&words);
    Some(inverse)
}

/// The inverses of the pops of a pipeline that begins in `database`. Its replies start at `position`.
pub(super) fn of_pipeline(
    commands: &Commands,
    mut database: u8,
    mut replies: &[u8],
    mut position: usize,
) -> Vec<Return> {
    let mut returns = Vec::new();
    // Each part of a pipeline has one reply, even a transaction.
    commands.visit(|args, _| {
        let Some(value) = reply::take(&mut replies) else { return false };
        match Command::find(args[0]) {
            Some(command) if command.id == Id::Select => {
                database = parse_database(args[1]).unwrap_or(database);
            }
            Some(command) => {
                let found = inverse(command, args, value);
                returns.extend(found.map(|command| Return { position, database, command }));
            }
            None => {}
        }
        position += value.len();
        true
    });
    returns
}

impl Node {
    /// Runs the inverses, the last first, in the name of a connection that has ended.
    pub(super) async fn put_back(self: Arc<Self>, connection: u64, returns: Vec<Return>) {
        for Return { database, command, .. } in returns.into_iter().rev() {
            let request = Request {
                connection,
                protocol: Protocol::Resp2,
                database,
                rights: None,
                may_write: true,
                work: Work::Pipeline,
                commands: command,
                room: None,
                is_monitored: false,
                follows: None,
            };
            if let Err(why) = run_once(|| self.try_write(request.clone())).await {
                tracing::warn!("redis: items that reached no client may be lost: {why}");
            }
        }
    }

    async fn try_write(self: &Arc<Self>, request: Request) -> Result<(), WriteError> {
        let (_, answer) = self.submit(request).ok_or(WriteError::Final("the node is stopping"))?;
        match answer.await {
            Ok(Answer::Done(response, _)) => {
                let Some(error) = reply::error(&response.replies) else { return Ok(()) };

                // The first word is the error's code.
                Err(match error.split(|byte| *byte == b' ').next() {
                    Some(b"OOM" | b"MISCONF") => WriteError::NotRun,
                    _ => WriteError::Final("their key has another type now"),
                })
            }
            Ok(Answer::NotRun) => Err(WriteError::NotRun),
            Ok(Answer::Unknown) | Err(_) => Err(WriteError::Final("the leader has not answered")),
        }
    }
}

/// The failure of one attempt to write.
enum WriteError {
    /// The write has certainly not run, and may succeed later.
    NotRun,
    /// The write may have run, or would fail again. Holds the reason for the log.
    Final(&'static str),
}

/// Repeats a write while it has certainly not run. Giving up would lose the items, so only a final
/// error ends the attempts. The stop of the node is one.
async fn run_once<F>(attempt: impl Fn() -> F) -> Result<(), &'static str>
where
    F: Future<Output = Result<(), WriteError>>,
{
    loop {
        match attempt().await {
            Ok(()) => return Ok(()),
            Err(WriteError::NotRun) => sleep(RETRY_PAUSE).await,
            Err(WriteError::Final(why)) => return Err(why),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_write_is_repeated_until_a_final_error() {
        let is_first = Cell::new(true);
        let attempt = || {
            std::future::ready(Err(match is_first.replace(false) {
                true => WriteError::NotRun,
                false => WriteError::Final("wrong type"),
            }))
        };
        assert_eq!(run_once(attempt).await, Err("wrong type"));
    }

    #[test]
    fn each_pop_of_a_pipeline_has_its_inverse() {
        for (lines, replies, expected) in [
            ("LPOP q 2; RPOP q", "*2 $1 a $1 b $1 c", "0@0 LPUSH q b a, 0@18 RPUSH q c"),
            ("SELECT 2; BRPOP p q 0", "+OK *2 $1 q $1 a", "2@5 RPUSH q a"),
            ("LMPOP 2 left q RIGHT COUNT 2", "*2 $1 q *2 $1 a $1 b", "0@0 RPUSH q b a"),
            ("BLMPOP 0 1 q left", "*2 $1 q *1 $1 a", "0@0 LPUSH q a"),
            ("ZPOPMIN q 2", "*2 *2 $1 a ,1.5 *2 $1 b ,inf", "0@0 ZADD q NX inf b 1.5 a"),
            ("BZPOPMAX q 0", "*3 $1 q $1 a $1 7", "0@0 ZADD q NX 7 a"),
            ("SPOP q 1", "~1 $1 a", "0@0 SADD q a"),
            ("LPOP q; BLPOP q 1; SPOP q; RPOPLPUSH p q; LPOP q", "$-1 *-1 -ERR $1 a", ""),
        ] {
            let mut commands = Commands::default();
            lines.split("; ").for_each(|line| commands.push(&Vec::from_iter(line.split(' '))));
            let replies = replies.replace(' ', "\r\n") + "\r\n";
            let mut found = Vec::new();
            for Return { position, database, command } in
                of_pipeline(&commands, 0, replies.as_bytes(), 0)
            {
                command.for_each(&mut |args| {
                    let words = String::from_utf8(args.join(&b' ')).unwrap();
                    found.push(format!("{database}@{position} {words}"));
                });
            }
            assert_eq!(found.join(", "), expected, "{lines}");
        }
    }
}
