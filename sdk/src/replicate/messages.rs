//! The types of a service's requests and results, and their conversion to and from bytes.

use std::any::type_name;
use std::io;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Service;
use super::description::{Description, Versioned};
use super::encoding::{self, Mismatch, Schema, Stored, Unknown, positional};

/// Maximum size of one response or answer.
pub(crate) const MAX_RESULT_BYTES: usize = 8 << 20;
/// Maximum size of an encoded command or query.
pub(crate) const MAX_REQUEST_BYTES: usize = 1 << 20;
/// Stands for a result that a client of an earlier release has no type for. It fails to decode this.
const UNDECODABLE: [u8; 1_021] = [0xff; 1_021];

/// The requests and results of a service, which is all that a [`Client`](super::Client) needs.
/// Every [`Service`] has them. Implement this for a [`DiskService`](super::DiskService).
pub trait Messages: 'static {
    /// A request to change the state.
    type Command: Serialize + DeserializeOwned;
    /// The result of a command. Use a `Result` if commands can be invalid.
    type Response: Serialize + DeserializeOwned;
    /// A request to read the state.
    type Query: Serialize + DeserializeOwned;
    /// The result of a query.
    type Answer: Serialize + DeserializeOwned;

    /// See [`Service::command_version`].
    #[must_use]
    fn command_version() -> u32 {
        0
    }

    /// See [`Service::migrate_command`].
    ///
    /// # Errors
    /// By default, always.
    fn migrate_command(old: Stored<'_>) -> io::Result<Self::Command> {
        Err(no_migration("migrate_command", old))
    }
}

impl<S: Service> Messages for S {
    type Command = <S as Service>::Command;
    type Response = <S as Service>::Response;
    type Query = <S as Service>::Query;
    type Answer = <S as Service>::Answer;

    fn command_version() -> u32 {
        <S as Service>::command_version()
    }

    fn migrate_command(old: Stored<'_>) -> io::Result<Self::Command> {
        <S as Service>::migrate_command(old)
    }
}

pub(super) fn no_migration(method: &str, old: Stored<'_>) -> io::Error {
    io::Error::other(format!("implement `{method}` for version {}", old.version()))
}

/// An encoded value of the user.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Encoded {
    /// Postcard, as up to release 0.1.4.
    Released(Bytes),
    Named(Bytes),
}

impl Encoded {
    pub(crate) fn is_named(&self) -> bool {
        matches!(self, Self::Named(_))
    }
}

/// The types of this program, and those by which values without names are read and written.
#[derive(Clone, Copy)]
pub(crate) struct Types<'a> {
    pub(crate) own: &'a Description,
    pub(crate) released: &'a Description,
}

impl Types<'_> {
    pub(crate) fn command<M: Messages>(self, command: &Encoded) -> Result<M::Command, Mismatch> {
        read_version(&self.own.command, &self.released.command, command, M::migrate_command)
    }

    pub(crate) fn query<T: DeserializeOwned>(self, query: &Encoded) -> Result<T, Mismatch> {
        let unversioned = |_: Stored<'_>| Err(io::Error::other("a query has no version"));
        read_version(&self.own.query, &self.released.query, query, unversioned)
    }

    pub(crate) fn response<T>(self, response: &T, is_named: bool) -> Option<Bytes>
    where
        T: Serialize + DeserializeOwned,
    {
        result(response, is_named, &self.own.response, &self.released.response)
    }

    pub(crate) fn answer<T>(self, answer: &T, is_named: bool) -> Option<Bytes>
    where
        T: Serialize + DeserializeOwned,
    {
        result(answer, is_named, &self.own.answer, &self.released.answer)
    }

    /// Encodes a command for a log that nodes of an earlier release still apply.
    pub(crate) fn released_command<M: Messages>(self, named: &Bytes) -> Result<Bytes, Mismatch> {
        let stored = Stored::parse(named)?;
        let Versioned { version, schema } = &self.released.command;
        if stored.version() > 0 || *version > 0 {
            return Err(Mismatch::new("the command has a version"));
        }

        // The program's own encoding also covers the parts that tracing has not reached.
        let command = self.command::<M>(&Encoded::Named(named.clone()))?;
        let is_same = self.own.command.is_same(&self.released.command);
        if let Some(bytes) = encoding::released(&command).filter(|_| is_same) {
            return Ok(bytes);
        }
        let bytes = stored.to_released(schema, Unknown::Refuse)?;
        self.command::<M>(&Encoded::Released(bytes.clone())).map(|_| bytes)
    }
}

/// Decodes a value of any version up to the program's own.
pub(super) fn read_version<T: DeserializeOwned>(
    own: &Versioned,
    released: &Versioned,
    encoded: &Encoded,
    migrate: fn(Stored<'_>) -> io::Result<T>,
) -> Result<T, Mismatch> {
    let translated;
    let stored = match encoded {
        Encoded::Named(bytes) => Stored::parse(bytes)?,
        // A value without names has version 0, so the schema of a later version does not describe it.
        Encoded::Released(bytes) if own.is_same(released) || released.version > 0 => {
            Stored::released(bytes)
        }
        Encoded::Released(bytes) => match positional::add_names(&released.schema, bytes) {
            Ok(named) => {
                translated = named;
                Stored::parse(&translated)?
            }
            Err(_) if own.version > 0 => Stored::released(bytes),
            Err(error) => return Err(error.within(type_name::<T>)),
        },
    };

    let read = match stored.version() {
        version if version == own.version => stored.read(Unknown::Refuse),
        version if version < own.version => migrate(stored).map_err(Mismatch::new),
        version => Err(newer(version, own.version)),
    };
    read.map_err(|error| error.within(type_name::<T>))
}

pub(super) fn newer(found: u32, own: u32) -> Mismatch {
    Mismatch::new(format!("version {found} is later than the program's version {own}"))
}

fn result<T: Serialize + DeserializeOwned>(
    value: &T,
    is_named: bool,
    own: &Schema,
    released: &Schema,
) -> Option<Bytes> {
    if !is_named
        && own.fingerprint() == released.fingerprint()
        && let Some(bytes) = encoding::released(value)
    {
        return Some(bytes).filter(|bytes| bytes.len() <= MAX_RESULT_BYTES);
    }
    let named = encoding::encode_result(value, own, MAX_RESULT_BYTES)?;
    if is_named {
        return Some(named);
    }
    let bytes =
        Stored::parse(&named).and_then(|stored| stored.to_released(released, Unknown::Skip));
    Some(bytes.unwrap_or(Bytes::from_static(&UNDECODABLE)))
        .filter(|bytes| bytes.len() <= MAX_RESULT_BYTES)
}
