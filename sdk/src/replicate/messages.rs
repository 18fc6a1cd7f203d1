//! The types of a service's requests and results, and their conversion to and from bytes.

use std::any::type_name;
use std::io;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Service;
use super::description::{Description, Versioned};
use super::encoding::{self, Mismatch, Stored, Unknown, positional};
use crate::peers::invalid;

/// Maximum size of one response or answer.
pub(crate) const MAX_RESULT_BYTES: usize = 8 << 20;
/// Maximum size of an encoded command or query.
pub(crate) const MAX_REQUEST_BYTES: usize = 1 << 20;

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
    Unnamed(Bytes),
    Named(Bytes),
}

/// The types of this program, and those by which values without names are read.
#[derive(Clone, Copy)]
pub(crate) struct Types<'a> {
    pub(crate) own: &'a Description,
    pub(crate) first: &'a Description,
}

impl Types<'_> {
    pub(crate) fn command<M: Messages>(self, command: &Encoded) -> Result<M::Command, Mismatch> {
        read_version(&self.own.command, &self.first.command, command, M::migrate_command)
    }

    /// Encodes a response in the form of its command.
    pub(crate) fn response<T>(self, response: &T, command: &Encoded) -> Option<Bytes>
    where
        T: Serialize + DeserializeOwned,
    {
        match command {
            Encoded::Named(_) => self.answer(response),
            // The sizes of these responses decide which sessions are dropped, so a replay encodes them as before.
            Encoded::Unnamed(_)
                if self.own.response.fingerprint() == self.first.response.fingerprint() =>
            {
                Some(encoding::unnamed(response)?).filter(|bytes| bytes.len() <= MAX_RESULT_BYTES)
            }
            // Without names, another type would be misread.
            Encoded::Unnamed(_) => None,
        }
    }

    /// Encodes a result with names. The client learns only that it is absent, so the reason is logged.
    pub(crate) fn answer<T: Serialize + DeserializeOwned>(self, answer: &T) -> Option<Bytes> {
        encoding::encode(answer, 0, MAX_RESULT_BYTES)
            .inspect_err(|error| tracing::warn!("a result cannot be sent: {error}"))
            .ok()
    }
}

/// Refuses a service whose requests or results would not come back as they went in.
pub(crate) fn check_messages<M: Messages>() -> io::Result<()> {
    check_type::<M::Command>("command")?;
    check_type::<M::Response>("response")?;
    check_type::<M::Query>("query")?;
    check_type::<M::Answer>("answer")
}

pub(crate) fn check_type<T: Serialize + DeserializeOwned>(what: &str) -> io::Result<()> {
    encoding::check_type::<T>().map_err(|error| {
        invalid(format!(
            "the type of the {what} cannot be stored ({error}); \
             make its `Serialize` write exactly what its `Deserialize` reads"
        ))
    })
}

pub(super) fn read_query<T: DeserializeOwned>(query: &[u8]) -> Result<T, Mismatch> {
    Stored::parse(query)?.read(Unknown::Refuse)
}

/// Decodes a value of any version up to the program's own.
pub(super) fn read_version<T: DeserializeOwned>(
    own: &Versioned,
    first: &Versioned,
    encoded: &Encoded,
    migrate: fn(Stored<'_>) -> io::Result<T>,
) -> Result<T, Mismatch> {
    let translated;
    let stored = match encoded {
        Encoded::Named(bytes) => Stored::parse(bytes)?,
        // A value without names has version 0, so the schema of a later version does not describe it.
        Encoded::Unnamed(bytes) if own.is_same(first) || first.version > 0 => {
            Stored::unnamed(bytes)
        }
        Encoded::Unnamed(bytes) => match positional::add_names(&first.schema, bytes) {
            Ok(named) => {
                translated = named;
                Stored::parse(&translated)?
            }
            Err(_) if own.version > 0 => Stored::unnamed(bytes),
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
