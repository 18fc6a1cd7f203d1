//! The answers and events of ZooKeeper's protocol. A frame has an xid, a zxid, an error code and a body.

use alloc::string::String;
use alloc::vec::Vec;

use crate::jute::{Reader, Writer};
use crate::{Acl, Error, Identity, Op};

pub(crate) const EVENT_XID: i32 = -1;
/// The state in every event that a server sends.
const SYNC_CONNECTED: i32 = 3;

/// The metadata of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stat {
    pub czxid: i64,
    pub mzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    pub ephemeral_owner: i64,
    pub data_length: i32,
    pub num_children: i32,
    pub pzxid: i64,
}

/// The change that a watch announces.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EventKind {
    Created = 1,
    Deleted = 2,
    DataChanged = 3,
    ChildrenChanged = 4,
}

/// A notification from a watch.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Event {
    pub path: String,
    pub kind: EventKind,
}

/// The body of a successful answer, as a client decodes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// The answer of an operation without a result.
    Empty,
    /// The path of a new node, or of a `sync`.
    Path(String, Option<Stat>),
    Stat(Stat),
    Data(Option<Vec<u8>>, Stat),
    /// The names of children, or the paths of ephemeral nodes.
    Names(Vec<String>, Option<Stat>),
    Acl(Vec<Acl>, Stat),
    /// The number of descendants.
    Count(i32),
    /// The identities of the connection.
    Identities(Vec<Identity>),
    /// The server's next message of SASL.
    Token(Vec<u8>),
    /// The results of the parts. In a failed transaction, the parts before the failure are `Empty`.
    Multi(Vec<Result<Response, Error>>),
}

impl Stat {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.long(self.czxid).long(self.mzxid).long(self.ctime).long(self.mtime);
        out.int(self.version).int(self.cversion).int(self.aversion).long(self.ephemeral_owner);
        out.int(self.data_length).int(self.num_children).long(self.pzxid);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, Error> {
        Ok(Self {
            czxid: input.long()?,
            mzxid: input.long()?,
            ctime: input.long()?,
            mtime: input.long()?,
            version: input.int()?,
            cversion: input.int()?,
            aversion: input.int()?,
            ephemeral_owner: input.long()?,
            data_length: input.int()?,
            num_children: input.int()?,
            pzxid: input.long()?,
        })
    }
}

impl EventKind {
    /// Appends an event as a frame.
    pub(crate) fn write(self, path: &str, out: &mut Vec<u8>) {
        out.frame(|out| {
            out.int(EVENT_XID).long(-1).int(0).int(self as i32).int(SYNC_CONNECTED).text(path);
        });
    }
}

impl Event {
    pub(crate) fn read(input: &mut Reader<'_>) -> Result<Self, Error> {
        use EventKind::{ChildrenChanged, Created, DataChanged, Deleted};
        let (code, _state) = (input.int()?, input.int()?);
        let mut kinds = [Created, Deleted, DataChanged, ChildrenChanged].into_iter();
        let kind = kinds.find(|kind| *kind as i32 == code).ok_or(Error::Marshalling)?;
        Ok(Self { path: input.text()?.into(), kind })
    }
}

impl Response {
    /// Decodes the body of the answer to the operation with this code.
    pub(crate) fn read(op: Op, input: &mut Reader<'_>) -> Result<Self, Error> {
        let name = |input: &mut Reader<'_>| input.text().map(String::from);
        Ok(match op {
            Op::Create | Op::Sync => Self::Path(name(input)?, None),
            Op::Create2 | Op::CreateContainer | Op::CreateTtl => {
                Self::Path(name(input)?, Some(Stat::read(input)?))
            }
            Op::Exists | Op::SetData | Op::SetAcl => Self::Stat(Stat::read(input)?),
            Op::GetData | Op::Reconfig => {
                Self::Data(input.buffer()?.map(Vec::from), Stat::read(input)?)
            }
            Op::GetChildren | Op::GetEphemerals => Self::Names(input.list(name)?, None),
            Op::GetChildren2 => Self::Names(input.list(name)?, Some(Stat::read(input)?)),
            Op::GetAcl => Self::Acl(Acl::read_list(input)?, Stat::read(input)?),
            Op::GetAllChildrenNumber => Self::Count(input.int()?),
            Op::WhoAmI => Self::Identities(input.list(Identity::read)?),
            Op::Sasl => Self::Token(input.bytes()?.into()),
            Op::Multi | Op::MultiRead => Self::Multi(Self::read_parts(input)?),
            _ => Self::Empty,
        })
    }

    fn read_parts(input: &mut Reader<'_>) -> Result<Vec<Result<Self, Error>>, Error> {
        let mut parts = Vec::new();
        loop {
            let (code, is_done, _error) = (input.int()?, input.boolean()?, input.int()?);
            parts.push(match code {
                _ if is_done => return Ok(parts),
                -1 => result_of(input.int()?).map(|()| Self::Empty),
                _ => Ok(Self::read(Op::of(code)?, input)?),
            });
        }
    }

    pub fn stat(&self) -> Option<Stat> {
        match self {
            Self::Path(_, stat) | Self::Names(_, stat) => *stat,
            Self::Stat(stat) | Self::Data(_, stat) | Self::Acl(_, stat) => Some(*stat),
            _ => None,
        }
    }
}

pub(crate) fn result_of(code: i32) -> Result<(), Error> {
    if code == 0 { Ok(()) } else { Err(Error::of(code)) }
}

/// Appends an answer as a frame.
pub(crate) fn write_answer(xid: i32, zxid: i64, result: Result<&[u8], Error>, out: &mut Vec<u8>) {
    let code = result.err().map_or(0, |error| error as i32);
    out.frame(|out| {
        out.int(xid).long(zxid).int(code).raw(result.unwrap_or_default());
    });
}

/// Begins the result of a part of a `multi`.
pub(crate) fn begin_part(op: Op, out: &mut Vec<u8>) {
    out.int(op as i32).boolean(false).int(0);
}

/// Appends a part of a `multi` that has only an error code, which may be 0.
pub(crate) fn write_failed_part(code: i32, out: &mut Vec<u8>) {
    out.int(-1).boolean(false).int(code).int(code);
}

pub(crate) fn end_parts(out: &mut Vec<u8>) {
    out.int(-1).boolean(true).int(-1);
}
