//! The commands in the log. Their encoding is stored, so a kind never changes.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::ensemble::Ensemble;
use crate::jute::{Reader, Writer};
use crate::{ConnectionId, Error, Handshake, Identity, Import, Op, Request};

/// A command that a node's server proposes for an operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command<'a> {
    /// Replaces the list of servers, if the stored one still has this list's version.
    Publish(Ensemble),
    /// A step of an import.
    Import(Import<'a>),
}

/// Any command.
#[derive(Debug)]
pub(crate) enum Entry<'a> {
    /// Starts the expiry of a new leader, and voids that of earlier ones.
    Begin {
        epoch: u64,
    },
    /// Opens or resumes a session. For a new one, the handshake has the server's password.
    Connect {
        connection: ConnectionId,
        cluster: u64,
        handshake: Handshake,
    },
    Batch(Batch<'a>),
    Renew(Vec<(i64, ConnectionId)>),
    /// Changes nothing, and shows that the log takes writes.
    Probe,
    /// Ends a session, unless it was renewed after the log index `renewed`.
    Expire {
        epoch: u64,
        session: i64,
        renewed: u64,
    },
    /// Removes the containers and nodes with a time to live that have expired.
    Sweep {
        time_ms: i64,
    },
    Operator(Command<'a>),
}

/// Consecutive writes of one connection, with all that their results depend on.
#[derive(Debug)]
pub(crate) struct Batch<'a> {
    pub(crate) session: i64,
    pub(crate) connection: ConnectionId,
    /// The number of earlier batches of this connection.
    pub(crate) sequence: u64,
    pub(crate) time_ms: i64,
    pub(crate) identities: Vec<Identity>,
    pub(crate) enforces_quotas: bool,
    /// The servers that the proposer cannot reach. `None` if `reconfig` is disabled.
    pub(crate) unreachable: Option<Vec<u64>>,
    /// The requests, as the client has sent them.
    pub(crate) frames: Vec<&'a [u8]>,
}

impl Command<'_> {
    /// The command as the log holds it.
    pub fn encode(self) -> Bytes {
        Entry::Operator(self).encode()
    }

    /// Whether any encoded command of the log is accepted on a low disk, because it stores no data.
    pub fn uses_disk_reserve(command: &[u8]) -> bool {
        match Entry::decode(command) {
            Ok(Entry::Batch(batch)) => !batch.frames.into_iter().any(stores_data),
            Ok(Entry::Operator(Command::Import(_))) | Err(_) => false,
            Ok(_) => true,
        }
    }
}

/// Whether the request in `frame` creates a node, or sets its data or its access list.
pub(crate) fn stores_data(frame: &[u8]) -> bool {
    fn stores(request: &Request<'_>) -> bool {
        match request {
            Request::Create(_) | Request::SetData { .. } | Request::SetAcl { .. } => true,
            Request::Multi(parts) => parts.iter().any(stores),
            _ => false,
        }
    }
    let (_, op, mut body) = Op::split(frame);
    op.and_then(|op| Request::read(op, &mut body)).map_or(true, |request| stores(&request))
}

impl<'a> Entry<'a> {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        let out = &mut bytes;
        match self {
            Self::Begin { epoch } => out.raw(&[1]).unsigned(*epoch),
            Self::Connect { connection, cluster, handshake } => {
                handshake.write(out.raw(&[2]).unsigned(connection.0).unsigned(*cluster));
                out
            }
            Self::Batch(batch) => batch.write(out.raw(&[3])),
            Self::Renew(sessions) => out.raw(&[4]).list(sessions, |out, (session, connection)| {
                out.long(*session).unsigned(connection.0);
            }),
            Self::Probe => out.raw(&[5]),
            Self::Expire { epoch, session, renewed } => {
                out.raw(&[6]).unsigned(*epoch).long(*session).unsigned(*renewed)
            }
            Self::Sweep { time_ms } => out.raw(&[7]).long(*time_ms),
            Self::Operator(Command::Publish(ensemble)) => {
                out.raw(&[8]).text(&alloc::format!("{ensemble}"))
            }
            Self::Operator(Command::Import(Import::Offer { server, zxid, needed })) => {
                out.raw(&[9]).unsigned(*server).long(*zxid).unsigned(*needed)
            }
            Self::Operator(Command::Import(Import::Piece { upload, number, bytes })) => {
                out.raw(&[10]).unsigned(*upload).unsigned(*number).bytes(bytes)
            }
            Self::Operator(Command::Import(Import::Finish { upload })) => {
                out.raw(&[11]).unsigned(*upload)
            }
        };
        // The log keeps the buffer, with its spare capacity.
        bytes.shrink_to_fit();
        bytes.into()
    }

    pub(crate) fn decode(command: &'a [u8]) -> Result<Self, Error> {
        let input = &mut Reader(command);
        let import = |step| Self::Operator(Command::Import(step));
        Ok(match input.array()? {
            [1] => Self::Begin { epoch: input.unsigned()? },
            [2] => Self::Connect {
                connection: ConnectionId(input.unsigned()?),
                cluster: input.unsigned()?,
                handshake: Handshake::read(input.bytes()?)?,
            },
            [3] => Self::Batch(Batch::read(input)?),
            [4] => Self::Renew(
                input.list(|input| Ok((input.long()?, ConnectionId(input.unsigned()?))))?,
            ),
            [5] => Self::Probe,
            [6] => Self::Expire {
                epoch: input.unsigned()?,
                session: input.long()?,
                renewed: input.unsigned()?,
            },
            [7] => Self::Sweep { time_ms: input.long()? },
            [8] => {
                let ensemble = Ensemble::parse(input.text()?).ok_or(Error::Marshalling)?;
                Self::Operator(Command::Publish(ensemble))
            }
            [9] => import(Import::Offer {
                server: input.unsigned()?,
                zxid: input.long()?,
                needed: input.unsigned()?,
            }),
            [10] => import(Import::Piece {
                upload: input.unsigned()?,
                number: input.unsigned()?,
                bytes: input.bytes()?,
            }),
            [11] => import(Import::Finish { upload: input.unsigned()? }),
            _ => return Err(Error::Unimplemented),
        })
    }
}

impl<'a> Batch<'a> {
    fn write<'o>(&self, out: &'o mut Vec<u8>) -> &'o mut Vec<u8> {
        out.reserve(256 + self.frames.iter().map(|frame| 4 + frame.len()).sum::<usize>());
        out.long(self.session).unsigned(self.connection.0).unsigned(self.sequence);
        out.long(self.time_ms).list(&self.identities, |out, identity| identity.write(out));
        out.boolean(self.enforces_quotas).boolean(self.unreachable.is_some());
        if let Some(servers) = &self.unreachable {
            out.list(servers, |out, server| {
                out.unsigned(*server);
            });
        }
        out.list(&self.frames, |out, frame| {
            out.bytes(frame);
        })
    }

    fn read(input: &mut Reader<'a>) -> Result<Self, Error> {
        Ok(Self {
            session: input.long()?,
            connection: ConnectionId(input.unsigned()?),
            sequence: input.unsigned()?,
            time_ms: input.long()?,
            identities: input.list(Identity::read)?,
            enforces_quotas: input.boolean()?,
            unreachable: input.boolean()?.then(|| input.list(Reader::unsigned)).transpose()?,
            frames: input.list(Reader::bytes)?,
        })
    }
}
