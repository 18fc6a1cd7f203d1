//! The requests of ZooKeeper's protocol. A frame has an xid, an operation code and a body.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::jute::{Reader, Writer};
use crate::{Acl, Error};

macro_rules! operations {
    ($($name:ident = $code:literal,)+) => {
        /// An operation code, with its name in ZooKeeper.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Op { $($name = $code,)+ }

        impl Op {
            pub(crate) fn of(code: i32) -> Result<Self, Error> {
                match code {
                    $($code => Ok(Self::$name),)+
                    _ => Err(Error::Unimplemented),
                }
            }
        }
    };
}

operations! {
    Create = 1, Delete = 2, Exists = 3, GetData = 4, SetData = 5, GetAcl = 6, SetAcl = 7,
    GetChildren = 8, Sync = 9, Ping = 11, GetChildren2 = 12, Check = 13, Multi = 14, Create2 = 15,
    Reconfig = 16, CheckWatches = 17, RemoveWatches = 18, CreateContainer = 19,
    DeleteContainer = 20, CreateTtl = 21, MultiRead = 22, Auth = 100, SetWatches = 101, Sasl = 102,
    GetEphemerals = 103, GetAllChildrenNumber = 104, SetWatches2 = 105, AddWatch = 106,
    WhoAmI = 107, CloseSession = -11,
}

impl Op {
    /// Splits a frame into its xid, its operation and its body. The xid is 0 if it is missing.
    pub fn split(frame: &[u8]) -> (i32, Result<Self, Error>, Reader<'_>) {
        let mut input = Reader(frame);
        (input.int().unwrap_or(0), input.int().and_then(Self::of), input)
    }

    /// Whether the operation goes through the log.
    pub(crate) fn is_write(self) -> bool {
        self.is_part_of(Self::Multi)
            || matches!(self, Self::SetAcl | Self::Multi | Self::Reconfig | Self::DeleteContainer)
            || matches!(self, Self::Sync | Self::CloseSession)
    }

    fn is_part_of(self, multi: Self) -> bool {
        match self {
            Self::Create | Self::Create2 | Self::CreateContainer | Self::CreateTtl => {
                multi == Self::Multi
            }
            Self::Delete | Self::SetData | Self::Check => multi == Self::Multi,
            Self::GetData | Self::GetChildren => multi == Self::MultiRead,
            _ => false,
        }
    }
}

/// A request. A version of -1 matches every version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request<'a> {
    Create(Create<'a>),
    Delete { path: &'a str, version: i32 },
    SetData { path: &'a str, data: Option<&'a [u8]>, version: i32 },
    SetAcl { path: &'a str, acl: Vec<Acl>, version: i32 },
    Check { path: &'a str, version: i32 },
    Multi(Vec<Request<'a>>),
    Reconfig { joining: &'a str, leaving: &'a str, members: &'a str, version: i64 },
    Sync { path: &'a str },
    CloseSession,
    Exists { path: &'a str, watch: bool },
    GetData { path: &'a str, watch: bool },
    GetChildren { path: &'a str, watch: bool, with_stat: bool },
    GetAcl { path: &'a str },
    GetAllChildrenNumber { path: &'a str },
    GetEphemerals { prefix: &'a str },
    MultiRead(Vec<Request<'a>>),
    AddWatch { path: &'a str, mode: i32 },
    CheckWatches { path: &'a str, kind: i32 },
    RemoveWatches { path: &'a str, kind: i32 },
    SetWatches { last_zxid: i64, lists: Box<WatchLists<'a>> },
    Auth { scheme: &'a str, secret: &'a [u8] },
    Sasl { token: &'a [u8] },
    WhoAmI,
    Ping,
}

/// The paths of a client's data, exists, child, persistent and recursive watches, in that order.
pub type WatchLists<'a> = [Vec<&'a str>; 5];

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Create<'a> {
    /// The path, or its beginning if the node is sequential.
    pub path: &'a str,
    /// The node's data.
    pub data: Option<&'a [u8]>,
    pub acl: Vec<Acl>,
    /// The mode, such as [`Create::EPHEMERAL`]. A client may send any number.
    pub flags: i32,
    /// The time to live, for the two modes that have one.
    pub ttl_ms: Option<i64>,
    /// Whether the answer includes the node's `Stat`.
    pub with_stat: bool,
}

/// The modes, with the names and numbers of ZooKeeper's `CreateMode`. They are no bit flags.
impl Create<'_> {
    pub const PERSISTENT: i32 = 0;
    pub const EPHEMERAL: i32 = 1;
    pub const PERSISTENT_SEQUENTIAL: i32 = 2;
    pub const EPHEMERAL_SEQUENTIAL: i32 = 3;
    pub const CONTAINER: i32 = 4;
    pub const PERSISTENT_WITH_TTL: i32 = 5;
    pub const PERSISTENT_SEQUENTIAL_WITH_TTL: i32 = 6;

    /// Whether a number is appended to the path.
    pub fn is_sequential(&self) -> bool {
        matches!(
            self.flags,
            Self::PERSISTENT_SEQUENTIAL
                | Self::EPHEMERAL_SEQUENTIAL
                | Self::PERSISTENT_SEQUENTIAL_WITH_TTL
        )
    }
}

impl<'a> Request<'a> {
    /// Creates a node that everybody may use.
    pub fn create(path: &'a str, data: &'a [u8], flags: i32) -> Self {
        let acl = Acl::for_anyone(Acl::ALL);
        Self::Create(Create { path, data: Some(data), acl, flags, ttl_ms: None, with_stat: true })
    }

    /// Decodes the body of an operation.
    ///
    /// # Errors
    /// [`Error::Marshalling`].
    pub fn read(op: Op, input: &mut Reader<'a>) -> Result<Self, Error> {
        Ok(match op {
            Op::Create | Op::Create2 | Op::CreateContainer | Op::CreateTtl => {
                Self::Create(Create {
                    path: input.text()?,
                    data: input.buffer()?,
                    acl: Acl::read_list(input)?,
                    flags: input.int()?,
                    ttl_ms: (op == Op::CreateTtl).then(|| input.long()).transpose()?,
                    with_stat: op != Op::Create,
                })
            }
            Op::Delete => Self::Delete { path: input.text()?, version: input.int()? },
            // The body of this operation is the bare path.
            Op::DeleteContainer => Self::Delete {
                path: str::from_utf8(input.0).map_err(|_| Error::Marshalling)?,
                version: -1,
            },
            Op::SetData => {
                Self::SetData { path: input.text()?, data: input.buffer()?, version: input.int()? }
            }
            Op::SetAcl => Self::SetAcl {
                path: input.text()?,
                acl: Acl::read_list(input)?,
                version: input.int()?,
            },
            Op::Check => Self::Check { path: input.text()?, version: input.int()? },
            Op::Multi => Self::Multi(Self::read_parts(op, input)?),
            Op::MultiRead => Self::MultiRead(Self::read_parts(op, input)?),
            Op::Reconfig => Self::Reconfig {
                joining: input.text()?,
                leaving: input.text()?,
                members: input.text()?,
                version: input.long()?,
            },
            Op::Sync => Self::Sync { path: input.text()? },
            Op::CloseSession => Self::CloseSession,
            Op::Exists => Self::Exists { path: input.text()?, watch: input.boolean()? },
            Op::GetData => Self::GetData { path: input.text()?, watch: input.boolean()? },
            Op::GetChildren | Op::GetChildren2 => Self::GetChildren {
                path: input.text()?,
                watch: input.boolean()?,
                with_stat: op == Op::GetChildren2,
            },
            Op::GetAcl => Self::GetAcl { path: input.text()? },
            Op::GetAllChildrenNumber => Self::GetAllChildrenNumber { path: input.text()? },
            Op::GetEphemerals => Self::GetEphemerals { prefix: input.text()? },
            Op::AddWatch => Self::AddWatch { path: input.text()?, mode: input.int()? },
            Op::CheckWatches => Self::CheckWatches { path: input.text()?, kind: input.int()? },
            Op::RemoveWatches => Self::RemoveWatches { path: input.text()?, kind: input.int()? },
            Op::SetWatches | Op::SetWatches2 => {
                let last_zxid = input.long()?;
                let mut lists = Box::<WatchLists<'a>>::default();
                for list in lists.iter_mut().take(if op == Op::SetWatches { 3 } else { 5 }) {
                    *list = input.list(Reader::text)?;
                }
                Self::SetWatches { last_zxid, lists }
            }
            Op::Auth => {
                let _kind = input.int()?;
                Self::Auth { scheme: input.text()?, secret: input.bytes()? }
            }
            Op::Sasl => Self::Sasl { token: input.bytes()? },
            Op::WhoAmI => Self::WhoAmI,
            Op::Ping => Self::Ping,
        })
    }

    fn read_parts(multi: Op, input: &mut Reader<'a>) -> Result<Vec<Self>, Error> {
        let mut parts = Vec::new();
        loop {
            let (code, is_done, _error) = (input.int()?, input.boolean()?, input.int()?);
            if is_done {
                return Ok(parts);
            }
            let op = Op::of(code).ok().filter(|op| op.is_part_of(multi));
            parts.push(Self::read(op.ok_or(Error::Marshalling)?, input)?);
        }
    }

    pub fn op(&self) -> Op {
        match self {
            Self::Create(Create { ttl_ms: Some(_), .. }) => Op::CreateTtl,
            Self::Create(Create { with_stat: false, .. }) => Op::Create,
            Self::Create(Create { flags: Create::CONTAINER, .. }) => Op::CreateContainer,
            Self::Create(_) => Op::Create2,
            Self::Delete { .. } => Op::Delete,
            Self::SetData { .. } => Op::SetData,
            Self::SetAcl { .. } => Op::SetAcl,
            Self::Check { .. } => Op::Check,
            Self::Multi(_) => Op::Multi,
            Self::Reconfig { .. } => Op::Reconfig,
            Self::Sync { .. } => Op::Sync,
            Self::CloseSession => Op::CloseSession,
            Self::Exists { .. } => Op::Exists,
            Self::GetData { .. } => Op::GetData,
            Self::GetChildren { with_stat: false, .. } => Op::GetChildren,
            Self::GetChildren { .. } => Op::GetChildren2,
            Self::GetAcl { .. } => Op::GetAcl,
            Self::GetAllChildrenNumber { .. } => Op::GetAllChildrenNumber,
            Self::GetEphemerals { .. } => Op::GetEphemerals,
            Self::MultiRead(_) => Op::MultiRead,
            Self::AddWatch { .. } => Op::AddWatch,
            Self::CheckWatches { .. } => Op::CheckWatches,
            Self::RemoveWatches { .. } => Op::RemoveWatches,
            Self::SetWatches { .. } => Op::SetWatches2,
            Self::Auth { .. } => Op::Auth,
            Self::Sasl { .. } => Op::Sasl,
            Self::WhoAmI => Op::WhoAmI,
            Self::Ping => Op::Ping,
        }
    }

    /// Appends the request as a frame.
    pub fn write(&self, xid: i32, out: &mut Vec<u8>) {
        out.frame(|out| self.write_body(out.int(xid).int(self.op() as i32)));
    }

    fn write_body(&self, out: &mut Vec<u8>) {
        match self {
            Self::Create(Create { path, data, acl, flags, ttl_ms, .. }) => {
                Acl::write_list(acl, out.text(path).buffer(*data));
                out.int(*flags);
                ttl_ms.iter().fold(out, |out, ttl_ms| out.long(*ttl_ms))
            }
            Self::Delete { path, version: number }
            | Self::Check { path, version: number }
            | Self::AddWatch { path, mode: number }
            | Self::CheckWatches { path, kind: number }
            | Self::RemoveWatches { path, kind: number } => out.text(path).int(*number),
            Self::SetData { path, data, version } => out.text(path).buffer(*data).int(*version),
            Self::SetAcl { path, acl, version } => {
                Acl::write_list(acl, out.text(path));
                out.int(*version)
            }
            Self::Multi(parts) | Self::MultiRead(parts) => {
                for part in parts {
                    part.write_body(out.int(part.op() as i32).boolean(false).int(-1));
                }
                out.int(-1).boolean(true).int(-1)
            }
            Self::Reconfig { joining, leaving, members, version } => {
                // ZooKeeper distinguishes a missing list from an empty one.
                for list in [joining, leaving, members] {
                    out.buffer(Some(list.as_bytes()).filter(|list| !list.is_empty()));
                }
                out.long(*version)
            }
            Self::Exists { path, watch }
            | Self::GetData { path, watch }
            | Self::GetChildren { path, watch, .. } => out.text(path).boolean(*watch),
            Self::Sync { path }
            | Self::GetAcl { path }
            | Self::GetAllChildrenNumber { path }
            | Self::GetEphemerals { prefix: path } => out.text(path),
            Self::SetWatches { last_zxid, lists } => {
                lists.iter().fold(out.long(*last_zxid), |out, list| out.texts(list.iter().copied()))
            }
            Self::Auth { scheme, secret } => out.int(0).text(scheme).bytes(secret),
            Self::Sasl { token } => out.bytes(token),
            Self::CloseSession | Self::WhoAmI | Self::Ping => out,
        };
    }
}
