//! The messages between a gateway and the leader. Nodes of different versions exchange them, and
//! the log stores responses, so their numbers and fields must not change. Readers ignore bytes after
//! the fields that they know, so optional fields can be added at the end.

use synod_engine::NodeId;
use synod_redis_keyspace::Protocol;
use synod_redis_keyspace::command::Command;

use crate::coding::{Malformed, Reader, Writer};

/// A response takes no further reply once it has this size. Its connection sends it, and goes on.
pub(crate) const PIPELINE_BYTES: usize = 64 << 10;

/// The names of the [parts](PipelineItem) that are no commands. No command of Redis has them.
const REPLIES: &[u8] = b"+";
const TRANSACTION: &[u8] = b"*";

/// An element of a pipeline.
pub(crate) enum PipelineItem<'a> {
    Command,
    /// Replies that the gateway has made itself. They keep their place among the others.
    Replies(&'a [u8]),
    /// Like [`Work::Transaction`].
    Transaction {
        watches: u64,
        commands: Commands,
    },
}

impl<'a> PipelineItem<'a> {
    #[inline]
    pub(crate) fn of(args: &[&'a [u8]]) -> Self {
        match *args {
            [REPLIES, replies] => Self::Replies(replies),
            [TRANSACTION, watches, commands] => Self::Transaction {
                watches: Reader(watches).number().unwrap_or(u64::MAX),
                commands: Commands(commands.into()),
            },
            _ => Self::Command,
        }
    }

    /// Whether this part, which was made from `args`, has only reads and scripts. Only its run shows
    /// whether a script writes.
    pub(crate) fn may_be_read(&self, args: &[&[u8]]) -> bool {
        match self {
            Self::Command => Command::find(args[0])
                .is_some_and(|command| command.is_readonly() || command.is_eval()),
            Self::Replies(_) => false,
            // A transaction ends its watches.
            Self::Transaction { watches, commands } => {
                let mut may_be_read = *watches == 0;
                commands.for_each(&mut |args| may_be_read &= Self::Command.may_be_read(args));
                may_be_read
            }
        }
    }
}

/// Commands in one buffer: for each, the number of its arguments, and then these.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Commands(Vec<u8>);

impl Commands {
    #[inline]
    pub fn push(&mut self, args: &[impl AsRef<[u8]>]) {
        self.0.reserve(args.iter().map(|arg| arg.as_ref().len() + 2).sum::<usize>() + 1);
        self.0.number(args.len() as u64);
        args.iter().for_each(|arg| _ = self.0.string(arg.as_ref()));
    }

    /// Appends replies, which the leader returns unchanged.
    pub fn push_replies(&mut self, replies: &[u8]) {
        self.push(&[REPLIES, replies]);
    }

    /// Appends a transaction, whose client has begun this many watches.
    pub fn push_transaction(&mut self, watches: u64, commands: &Self) {
        self.push(&[TRANSACTION, Vec::new().number(watches), &commands.0]);
    }

    /// Calls `visit` with each of Redis's commands, also with those inside transactions.
    pub fn for_each(&self, visit: &mut dyn FnMut(&[&[u8]])) {
        self.visit(|args, _| {
            match PipelineItem::of(args) {
                PipelineItem::Command => visit(args),
                PipelineItem::Replies(_) => {}
                PipelineItem::Transaction { commands, .. } => commands.visit(|args, _| {
                    visit(args);
                    true
                }),
            }
            true
        });
    }

    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Removes the commands that were added since the buffer had this size.
    pub(crate) fn truncate(&mut self, bytes: usize) {
        self.0.truncate(bytes);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Calls `visit` with each command and the number of bytes after it, until that returns false.
    pub fn visit(&self, mut visit: impl FnMut(&[&[u8]], usize) -> bool) {
        let (mut input, mut args) = (Reader(&self.0), Vec::new());
        while let Ok(count) = input.number() {
            args.clear();
            args.extend((0..count).map_while(|_| input.string().ok()));
            if args.is_empty() || !visit(&args, input.0.len()) {
                return;
            }
        }
    }

    /// Removes the commands of a request that have run, according to its response.
    pub fn keep_rest(&mut self, response: &Response) {
        self.0.drain(..self.0.len().saturating_sub(response.remaining_bytes));
    }
}

/// A kind of subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Channel {
    /// `SUBSCRIBE` and `PUBLISH`.
    Plain = 0,
    /// `PSUBSCRIBE`.
    Pattern = 1,
    /// `SSUBSCRIBE` and `SPUBLISH`.
    Shard = 2,
}

impl Channel {
    pub const ALL: [Self; 3] = [Self::Plain, Self::Pattern, Self::Shard];

    pub(crate) fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let number = input.number()?;
        Self::ALL.into_iter().find(|kind| *kind as u64 == number).ok_or(Malformed)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// The commands run in order, until one blocks or the replies are large.
    Pipeline,
    /// All or none, if the client's watches are unchanged. Holds the number of these.
    Transaction(u64),
    /// A blocking command runs as soon as it can succeed.
    Wait,
    /// Each "command" is the name and the value of a setting.
    Configure,
}

/// The memory that a gateway has for the reply to one command or transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyRoom {
    /// The memory that is set aside. For more, the leader reports [`Response::needed_bytes`].
    pub bytes: usize,
    /// The most that the gateway can set aside. For more, the client gets an error.
    pub max_bytes: usize,
}

/// Commands of one connection. A connection has one request at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The client's connection, by its number on its node.
    pub connection: u64,
    pub protocol: Protocol,
    /// The selected database.
    pub database: u8,
    /// The client's permissions if they are limited, for [`Check`](crate::Check).
    pub rights: Option<Vec<u8>>,
    /// False if running the commands twice does no harm.
    pub may_write: bool,
    pub work: Work,
    pub commands: Commands,
    /// `None` if the gateway takes replies of any size.
    pub room: Option<ReplyRoom>,
    /// Whether the response lists the [calls of scripts](Response::script_calls). Needs a `room`.
    pub is_monitored: bool,
    /// The [continuation](Response::continuation) of the connection's last response, if the commands
    /// are exactly the rest of that response's request. Needs a `room`.
    pub follows: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    /// The replies of the commands that have run.
    pub replies: Vec<u8>,
    /// The database that is selected afterwards.
    pub database: u8,
    /// The command that has blocked, with its timeout in milliseconds.
    pub blocked: Option<(u64, Commands)>,
    /// The size of the commands at the end that have not run.
    pub(crate) remaining_bytes: usize,
    /// The size of the next reply, if that exceeds the [room](Request::room). Its command has had
    /// no effect.
    pub needed_bytes: Option<usize>,
    /// The commands that scripts have called. Each has its database as one byte before its name.
    pub script_calls: Commands,
    /// The number that the rest [follows](Request::follows). The gateway sets it, so it is not sent.
    pub continuation: Option<u64>,
}

impl Response {
    /// Whether commands of the request have not run.
    pub fn has_rest(&self) -> bool {
        self.remaining_bytes > 0
    }

    /// Whether the rest follows at once. The commands behind a blocked one must see later writes.
    pub(crate) fn is_continued(&self) -> bool {
        self.has_rest() && self.blocked.is_none()
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        // The fields after a large reply must not double the buffer.
        out.reserve(self.replies.len() + 32);
        out.string(&self.replies).number(self.database.into()).number(self.remaining_bytes as u64);
        out.number(self.blocked.is_some().into());
        if let Some((timeout_ms, command)) = &self.blocked {
            out.number(*timeout_ms).string(&command.0);
        }
        // Only a gateway that has asked for the calls reads 0 as no need.
        if !self.script_calls.is_empty() {
            out.number(self.needed_bytes.unwrap_or(0) as u64).string(&self.script_calls.0);
        } else if let Some(bytes) = self.needed_bytes {
            out.number(bytes as u64);
        }
    }

    pub(crate) fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (replies, database) = (input.string()?.into(), input.database()?);
        let remaining_bytes = input.number()? as usize;
        let blocked = match input.flag()? {
            true => Some((input.number()?, Commands(input.string()?.into()))),
            false => None,
        };
        let needed_bytes =
            input.number().ok().filter(|bytes| *bytes > 0).map(|bytes| bytes as usize);
        let script_calls = Commands(input.string().unwrap_or_default().into());
        Ok(Self {
            replies,
            database,
            blocked,
            remaining_bytes,
            needed_bytes,
            script_calls,
            continuation: None,
        })
    }
}

/// A time that the keys' clock has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReading {
    /// Identifies the leader that keeps the clock, until it steps down.
    pub(crate) leader: u64,
    /// The batches before this log index are older than the reading.
    pub(crate) index: u64,
    pub clock_ms: u64,
}

impl ClockReading {
    fn write(self, out: &mut Vec<u8>) -> &mut Vec<u8> {
        out.number(self.leader).number(self.index).number(self.clock_ms)
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self { leader: input.number()?, index: input.number()?, clock_ms: input.number()? })
    }
}

/// A message from a gateway to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Up {
    /// Opens a link, and ends the gateway's earlier one.
    Hello {
        /// Identifies the gateway until its node restarts.
        gateway: u64,
        /// The number of a fence to put into the log, or 0.
        fence: u64,
        /// The keys' clock, if the gateway's node has it from a leader.
        clock: Option<ClockReading>,
    },
    /// A request with its number.
    Request(u64, Request),
    /// Ends the wait of the request with this number. Its response has no reply then.
    Cancel(u64),
    /// Ends the watches of the connection with this number.
    Unwatch(u64),
    /// The number of the gateway's clients that subscribe to a name.
    Listen(Channel, Vec<u8>, u64),
    /// Answers the last [`Down::Probe`].
    Alive,
    /// The gateway of this node has reported all its subscribers.
    Listed(NodeId),
    /// This node is about to get a subscriber, and needs all messages until its next `Listed`.
    Unlisted(NodeId),
}

/// A message from the leader to a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Down {
    /// The link is open. Requests that were sent before could reach a later leader on that node.
    Welcome,
    /// The response to the request with this number.
    Response(u64, Response),
    /// The request with this number was undone or put off, and may be sent again.
    Undone(u64),
    /// Asks for [`Up::Alive`]. The next one follows only after that.
    Probe,
    /// The leader's clock.
    Clock(ClockReading),
}

impl Up {
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Hello { gateway, fence, clock } => {
                out.number(0).number(*gateway).number(*fence);
                match clock {
                    Some(reading) => reading.write(out),
                    None => out,
                }
            }
            Self::Request(id, request) => {
                out.number(1)
                    .number(*id)
                    .number(request.connection)
                    .number(request.database.into());
                out.number((request.protocol == Protocol::Resp3).into())
                    .number(request.may_write.into());
                out.number(request.rights.is_some().into())
                    .string(request.rights.as_deref().unwrap_or_default());
                let (work, watches) = match request.work {
                    Work::Pipeline => (0, 0),
                    Work::Transaction(watches) => (1, watches),
                    Work::Wait => (2, 0),
                    Work::Configure => (3, 0),
                };
                out.reserve(request.commands.bytes() + 40);
                out.number(work).number(watches).string(&request.commands.0);
                match request.room {
                    Some(room) => out
                        .number(room.bytes as u64)
                        .number(room.max_bytes as u64)
                        .number(request.is_monitored.into())
                        .number(request.follows.unwrap_or(0)),
                    None => out,
                }
            }
            Self::Cancel(id) => out.number(2).number(*id),
            Self::Unwatch(connection) => out.number(3).number(*connection),
            Self::Listen(kind, name, count) => {
                out.number(4).number(*kind as u64).string(name).number(*count)
            }
            Self::Alive => out.number(5),
            Self::Listed(node) => out.number(6).number(node.0),
            Self::Unlisted(node) => out.number(7).number(node.0),
        };
    }

    /// Reads a message.
    pub fn read(bytes: &[u8]) -> Result<Self, Malformed> {
        if let Some(message) = Self::read_from_0_1_6(bytes) {
            return Ok(message);
        }
        let input = &mut Reader(bytes);
        Ok(match input.number()? {
            0 => Self::Hello {
                gateway: input.number()?,
                fence: input.number()?,
                clock: ClockReading::read(input).ok(),
            },
            1 => Self::Request(
                input.number()?,
                Request {
                    connection: input.number()?,
                    database: input.database()?,
                    protocol: if input.flag()? { Protocol::Resp3 } else { Protocol::Resp2 },
                    may_write: input.flag()?,
                    rights: input.flag()?.then_some(input.string()?).map(Vec::from),
                    work: match (input.number()?, input.number()?) {
                        (0, _) => Work::Pipeline,
                        (1, watches) => Work::Transaction(watches),
                        (2, _) => Work::Wait,
                        (3, _) => Work::Configure,
                        _ => return Err(Malformed),
                    },
                    commands: Commands(input.string()?.into()),
                    room: match input.0 {
                        [] => None,
                        _ => Some(ReplyRoom {
                            bytes: input.number()? as usize,
                            max_bytes: input.number()? as usize,
                        }),
                    },
                    is_monitored: input.flag().unwrap_or(false),
                    follows: input.number().ok().filter(|request| *request > 0),
                },
            ),
            2 => Self::Cancel(input.number()?),
            3 => Self::Unwatch(input.number()?),
            4 => Self::Listen(Channel::read(input)?, input.string()?.into(), input.number()?),
            5 => Self::Alive,
            6 => Self::Listed(NodeId(input.number()?)),
            7 => Self::Unlisted(NodeId(input.number()?)),
            _ => return Err(Malformed),
        })
    }
}

impl Down {
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Welcome => _ = out.number(0),
            Self::Response(id, response) => response.write(out.number(1).number(*id)),
            Self::Undone(id) => _ = out.number(2).number(*id),
            Self::Probe => _ = out.number(3),
            Self::Clock(reading) => _ = reading.write(out.number(4)),
        }
    }

    /// Reads a message.
    pub fn read(bytes: &[u8]) -> Result<Self, Malformed> {
        let input = &mut Reader(bytes);
        match input.number()? {
            0 => Ok(Self::Welcome),
            1 => Ok(Self::Response(input.number()?, Response::read(input)?)),
            2 => Ok(Self::Undone(input.number()?)),
            3 => Ok(Self::Probe),
            4 => ClockReading::read(input).map(Self::Clock),
            _ => Err(Malformed),
        }
    }
}
