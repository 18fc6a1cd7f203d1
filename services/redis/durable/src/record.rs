//! The format of the log and of snapshots. Both are sequences of records.
//!
//! An entry of the log is a [`Header`], followed by a piece of its batch's records.

use crate::coding::{Malformed, Reader, Writer};
use crate::crossing::Crossing;
use crate::message::Channel;

/// The first number of each entry and each snapshot.
pub(crate) const FORMAT: u64 = 1;

/// Identifies a batch. No two batches have the same, whether they are committed or not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BatchId {
    /// Chosen by a node when it begins to lead: at random, or as the successor of its last one.
    pub(crate) leader: u64,
    pub(crate) number: u64,
}

/// A reading of the keys' clock, and of the leader's wall clock at that moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) clock_ms: u64,
    pub(crate) wall_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Header {
    /// The id of the cluster, which changes when it is restored or recovered.
    pub(crate) cluster: u64,
    pub(crate) parent: BatchId,
    pub(crate) id: BatchId,
    pub(crate) stamp: Stamp,
    /// The position of this piece in the batch's records.
    pub(crate) offset: u64,
    /// The size of all of the batch's records.
    pub(crate) length: u64,
}

impl Header {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.number(FORMAT).number(self.cluster);
        for id in [self.parent, self.id] {
            out.number(id.leader).number(id.number);
        }
        out.number(self.stamp.clock_ms)
            .number(self.stamp.wall_ms)
            .number(self.offset)
            .number(self.length);
    }

    pub(crate) fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        if input.number()? != FORMAT {
            return Err(Malformed);
        }
        Ok(Self {
            cluster: input.number()?,
            parent: BatchId { leader: input.number()?, number: input.number()? },
            id: BatchId { leader: input.number()?, number: input.number()? },
            stamp: Stamp { clock_ms: input.number()?, wall_ms: input.number()? },
            offset: input.number()?,
            length: input.number()?,
        })
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Record<'a> {
    /// Effects in the keyspace's format, and the time from which their lifetimes count.
    Effects {
        database: u8,
        clock_ms: u64,
        effects: &'a [u8],
    },
    Script {
        source: &'a [u8],
        /// Whether only `EVAL` has added it, so that it is evicted first.
        is_evaluated: bool,
    },
    ForgetScripts,
    Crossing(Crossing<'a>),
    Setting {
        name: &'a str,
        value: &'a str,
    },
    Publish {
        kind: Channel,
        channel: &'a [u8],
        message: &'a [u8],
    },
    Response {
        gateway: u64,
        request: u64,
        response: &'a [u8],
    },
    Fence {
        gateway: u64,
        number: u64,
    },
    /// Starts a snapshot, or starts it again. Holds the format.
    Begin(u64),
    /// Ends a snapshot. Has the last batch and its log index, and the start of an incomplete one.
    End {
        last: Header,
        index: u64,
        partial: Header,
        received: &'a [u8],
    },
}

impl<'a> Record<'a> {
    #[inline]
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        match self {
            Self::Effects { database, clock_ms, effects } => {
                out.number(0).number(database.into()).number(clock_ms).string(effects)
            }
            Self::Script { source, is_evaluated } => {
                out.number(if is_evaluated { 9 } else { 1 }).string(source)
            }
            Self::ForgetScripts => out.number(2),
            Self::Setting { name, value } => {
                out.number(3).string(name.as_bytes()).string(value.as_bytes())
            }
            Self::Publish { kind, channel, message } => {
                out.number(4).number(kind as u64).string(channel).string(message)
            }
            Self::Response { gateway, request, response } => {
                out.number(5).number(gateway).number(request).string(response)
            }
            Self::Fence { gateway, number } => out.number(6).number(gateway).number(number),
            Self::Crossing(Crossing { databases: [source, target], key }) => {
                out.number(20).number(source.into()).number(target.into());
                out.number(key.is_some().into()).string(key.unwrap_or_default())
            }
            Self::Begin(format) => out.number(7).number(format),
            Self::End { last, index, partial, received } => {
                last.write(out.number(8));
                partial.write(out.number(index));
                out.string(received)
            }
        };
    }

    /// Takes a record from `input`, unless that ends before the record does.
    pub(crate) fn read(whole: &mut Reader<'a>) -> Result<Self, Malformed> {
        let mut input = *whole;
        let record = match input.number()? {
            0 => Self::Effects {
                database: input.database()?,
                clock_ms: input.number()?,
                effects: input.string()?,
            },
            tag @ (1 | 9) => Self::Script { source: input.string()?, is_evaluated: tag == 9 },
            2 => Self::ForgetScripts,
            3 => Self::Setting { name: input.text()?, value: input.text()? },
            4 => Self::Publish {
                kind: Channel::read(&mut input)?,
                channel: input.string()?,
                message: input.string()?,
            },
            5 => Self::Response {
                gateway: input.number()?,
                request: input.number()?,
                response: input.string()?,
            },
            6 => Self::Fence { gateway: input.number()?, number: input.number()? },
            7 => Self::Begin(input.number()?),
            8 => Self::End {
                last: Header::read(&mut input)?,
                index: input.number()?,
                partial: Header::read(&mut input)?,
                received: input.string()?,
            },
            20 => {
                let databases = [input.database()?, input.database()?];
                let (is_move, key) = (input.flag()?, input.string()?);
                if databases[0] == databases[1] {
                    return Err(Malformed);
                }
                Self::Crossing(Crossing { databases, key: is_move.then_some(key) })
            }
            _ => return Err(Malformed),
        };
        *whole = input;
        Ok(record)
    }
}
