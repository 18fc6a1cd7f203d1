//! A connection to one database of a server, with pipelines and a limit on the size of replies.

use std::io::ErrorKind;
use std::time::Duration;

use synod_redis_client::{Connection, Receiver, encode, reply};
use tokio::time::timeout;

use super::server::Server;

/// Time limit of one round trip. Measuring or deleting a very large key takes seconds.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Limit on the replies of one round trip, unless these cannot be asked for in smaller parts.
pub(super) const REPLY_BYTES: usize = 16 << 20;
/// Limit on all other replies. The longest element that synod stores fits.
pub(super) const MAX_REPLY_BYTES: usize = 128 << 20;

/// The number of keys in a page of `SCAN`, unless their names are long.
const MAX_PAGE_KEYS: usize = 2000;

#[derive(Debug)]
pub(super) enum Error {
    /// The server has refused the login, or the user lacks a permission.
    Denied(String),
    /// The server has refused a command, or its reply is too large. Other keys may be fine.
    Refused(String),
    /// The server cannot be reached, or cannot go on.
    Failed(String),
}

pub(super) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(super) fn message(&self) -> &str {
        let (Self::Denied(why) | Self::Refused(why) | Self::Failed(why)) = self;
        why
    }
}

/// Encoded commands.
#[derive(Default)]
pub(super) struct Pipeline {
    bytes: Vec<u8>,
    count: usize,
}

impl Pipeline {
    pub(super) fn of(args: &[&[u8]]) -> Self {
        let mut pipeline = Self::default();
        pipeline.push(args);
        pipeline
    }

    pub(super) fn push(&mut self, args: &[&[u8]]) {
        encode(&mut self.bytes, args);
        self.count += 1;
    }
}

/// Encoded replies, in one buffer.
#[derive(Default)]
pub(super) struct Replies {
    bytes: Vec<u8>,
    ends: Vec<usize>,
    max_bytes: usize,
}

impl Replies {
    pub(super) fn get(&self, index: usize) -> &[u8] {
        &self.bytes[index.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[index]]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.ends.len()).map(|index| self.get(index))
    }
}

impl Receiver for Replies {
    fn receive(&mut self, reply: &[u8]) {
        self.bytes.extend_from_slice(reply);
        self.ends.push(self.bytes.len());
    }

    fn may_buffer(&mut self, bytes: usize) -> bool {
        self.bytes.len() + bytes <= self.max_bytes
    }
}

/// The bulk strings of an array.
pub(super) fn strings(array: &[u8]) -> impl Iterator<Item = &[u8]> {
    reply::elements(array).filter_map(reply::bulk)
}

/// The contents of a bulk string or a status reply.
pub(super) fn text(encoded: &[u8]) -> String {
    let status = || encoded.strip_prefix(b"+").map(<[u8]>::trim_ascii_end);
    String::from_utf8_lossy(reply::bulk(encoded).or_else(status).unwrap_or_default()).into_owned()
}

pub(super) struct Link<'a> {
    pub server: &'a Server<'a>,
    pub database: u64,
    /// `None` before the first exchange, and after one that has failed.
    connection: Option<Connection>,
    /// The number of keys to ask `SCAN` for.
    page_keys: usize,
}

impl<'a> Link<'a> {
    pub(super) fn new(server: &'a Server<'a>, database: u64) -> Self {
        Self { server, database, connection: None, page_keys: MAX_PAGE_KEYS }
    }

    /// Runs commands, whose replies may be errors. Fails with `Refused` if they exceed `max_bytes`.
    pub(super) async fn exchange(
        &mut self,
        pipeline: &Pipeline,
        max_bytes: usize,
    ) -> Result<Replies> {
        let mut replies = Replies { max_bytes, ..Replies::default() };
        if pipeline.count == 0 {
            return Ok(replies);
        }

        // A server may close a connection that is idle while another one copies a large key.
        self.connection.take_if(Connection::is_closed);
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.server.connect(self.database).await?,
        };
        let exchange = connection.exchange(&pipeline.bytes, pipeline.count, &mut replies);
        match timeout(TIMEOUT, exchange).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(()) => self.connection = Some(connection),
            Err(why) if why.kind() == ErrorKind::OutOfMemory => {
                return Err(Error::Refused(format!("a reply of {} is too large", self.server)));
            }
            Err(why) => return Err(Error::Failed(format!("{}: {why}", self.server))),
        }
        Ok(replies)
    }

    /// Runs commands, none of which may fail.
    pub(super) async fn run(&mut self, pipeline: &Pipeline) -> Result<Replies> {
        let replies = self.exchange(pipeline, MAX_REPLY_BYTES).await?;
        replies.iter().try_for_each(|reply| self.server.check(reply))?;
        Ok(replies)
    }

    /// Runs one command, which must not fail.
    pub(super) async fn call(&mut self, args: &[&[u8]]) -> Result<Vec<u8>> {
        self.call_within(args, MAX_REPLY_BYTES).await
    }

    pub(super) async fn call_within(
        &mut self,
        args: &[&[u8]],
        max_bytes: usize,
    ) -> Result<Vec<u8>> {
        let reply = self.exchange(&Pipeline::of(args), max_bytes).await?.bytes;
        self.server.check(&reply)?;
        Ok(reply)
    }

    /// Returns the next cursor, unless the scan has ended, and the encoded array of keys.
    pub(super) async fn scan(&mut self, cursor: &[u8]) -> Result<(Option<Vec<u8>>, Vec<u8>)> {
        let page = loop {
            let count = self.page_keys.to_string();
            let max_bytes = if self.page_keys > 1 { REPLY_BYTES } else { MAX_REPLY_BYTES };
            match self.call_within(&[b"SCAN", cursor, b"COUNT", count.as_bytes()], max_bytes).await
            {
                // Long names have made the page too large. A cursor may be used again.
                Err(Error::Refused(_)) if self.page_keys > 1 => {
                    self.page_keys = self.page_keys.div_ceil(8);
                }
                page => break page?,
            }
        };
        if page.len() < REPLY_BYTES / 8 {
            self.page_keys = MAX_PAGE_KEYS.min(2 * self.page_keys);
        }

        let [cursor, keys] = Vec::from_iter(reply::elements(&page))[..] else {
            return Err(Error::Failed(format!("{}: the reply to SCAN has no cursor", self.server)));
        };
        Ok((reply::bulk(cursor).filter(|next| *next != b"0").map(Vec::from), keys.into()))
    }

    /// Any key of the database, or `None` if it is empty.
    pub(super) async fn first_key(&mut self) -> Result<Option<Vec<u8>>> {
        let mut position = Some(b"0".to_vec());
        while let Some(cursor) = position {
            let (next, keys) = self.scan(&cursor).await?;
            if let Some(key) = strings(&keys).next() {
                return Ok(Some(key.into()));
            }
            position = next;
        }
        Ok(None)
    }

    /// Changes the database. Returns whether the server allows it.
    pub(super) async fn select(&mut self, database: u64) -> Result<bool> {
        if database != self.database && self.ask(&format!("SELECT {database}")).await?.is_some() {
            self.database = database;
        }
        Ok(database == self.database)
    }

    /// Runs a command that a hosted server may have disabled. The words are separated by spaces.
    pub(super) async fn ask(&mut self, command: &str) -> Result<Option<Vec<u8>>> {
        let request = Pipeline::of(&Vec::from_iter(command.split(' ').map(str::as_bytes)));
        let reply = self.exchange(&request, MAX_REPLY_BYTES).await?.bytes;
        Ok(Some(reply).filter(|reply| reply::error(reply).is_none()))
    }
}
