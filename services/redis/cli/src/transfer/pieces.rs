//! Copies and compares one key with ordinary commands, about a megabyte at a time.
//!
//! This is the way of large keys, of unknown encodings, and of servers that refuse `DUMP`.

use synod_cli::moving::Progress;
use synod_io::sync::lock;
use synod_redis_client::reply;
use synod_redis_keyspace::formats::dump::{self, Stream, Value};

use super::groups::{self, id_text, parse_id};
use super::lifetime::Lifetime;
use super::link::{Error, Link, MAX_REPLY_BYTES, Pipeline, REPLY_BYTES, Result, strings, text};
use super::report::Gap;
use super::{Copied, KeyMatch, Move};

/// The limits of synod.
pub(super) const MAX_KEY_BYTES: usize = (16 << 20) - 1;
pub(super) const MAX_VALUE_BYTES: usize = 64 << 20;
const MAX_REQUEST_BYTES: usize = MAX_VALUE_BYTES + (32 << 10);
const LARGE_ELEMENT: &str = "has an element above 64 MiB";
/// The size that a piece should have, and the most elements that it takes.
const PIECE_BYTES: usize = 1 << 20;
const MAX_PIECE_ELEMENTS: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    List,
    Set,
    Hash,
    SortedSet,
    Stream,
}

impl Kind {
    /// Reads a reply to `TYPE`.
    pub(super) fn of(reply: &[u8]) -> Option<Self> {
        Some(match reply {
            b"+string\r\n" => Self::Text,
            b"+list\r\n" => Self::List,
            b"+set\r\n" => Self::Set,
            b"+hash\r\n" => Self::Hash,
            b"+zset\r\n" => Self::SortedSet,
            b"+stream\r\n" => Self::Stream,
            _ => return None,
        })
    }

    /// The commands that return the length of a value, and that add to it.
    fn commands(self) -> [&'static [u8]; 2] {
        match self {
            Self::Text => [b"STRLEN", b"APPEND"],
            Self::List => [b"LLEN", b"RPUSH"],
            Self::Set => [b"SCARD", b"SADD"],
            Self::Hash => [b"HLEN", b"HSET"],
            Self::SortedSet => [b"ZCARD", b"ZADD"],
            Self::Stream => [b"XLEN", b"XADD"],
        }
    }
}

#[derive(PartialEq, Eq)]
pub(super) enum Shape {
    Missing,
    /// A type and a length.
    Known(Kind, u64),
    /// synod cannot store the key. The text continues a sentence about it.
    Unfit(Gap, String),
}

pub(super) async fn shape(link: &mut Link<'_>, key: &[u8]) -> Result<Shape> {
    let reply = link.call(&[b"TYPE", key]).await?;
    let Some(kind) = Kind::of(&reply) else {
        return Ok(match text(&reply).as_str() {
            "none" => Shape::Missing,
            name => Shape::Unfit(Gap::KeyTypes, format!("has the type {name}")),
        });
    };
    let length = reply::integer(&link.call(&[kind.commands()[0], key]).await?).unwrap_or(0) as u64;
    Ok(if key.len() > MAX_KEY_BYTES {
        Shape::Unfit(Gap::KeySizes, "has a name of 16 MiB or more".into())
    } else if kind == Kind::Text && length > MAX_VALUE_BYTES as u64 {
        Shape::Unfit(Gap::KeySizes, format!("is a string of {}", synod_io::size::format(length)))
    } else {
        Shape::Known(kind, length)
    })
}

/// Like [`shape`], but also reads a collection to find an element that synod cannot store.
pub(super) async fn shape_with_elements(link: &mut Link<'_>, key: &[u8]) -> Result<Shape> {
    let shape = shape(link, key).await?;
    let mut reader = match shape {
        Shape::Known(kind, length) if kind != Kind::Text => Reader::new(key, kind, length),
        _ => return Ok(shape),
    };
    loop {
        let piece = match reader.next(link).await {
            Ok(Some(piece)) => piece,
            Ok(None) => return Ok(shape),
            // The copy would ask for the same piece, and get the same refusal.
            Err(Error::Refused(why)) => {
                return Ok(Shape::Unfit(Gap::KeySizes, format!("cannot be read in pieces: {why}")));
            }
            Err(error) => return Err(error),
        };
        let is_too_large = || {
            strings(&piece.reply).any(|element| element.len() > MAX_VALUE_BYTES)
                || piece.writes(key, reader.kind).is_err()
        };
        if piece.reply.len() + key.len() > MAX_VALUE_BYTES && is_too_large() {
            return Ok(Shape::Unfit(Gap::KeySizes, LARGE_ELEMENT.into()));
        }
    }
}

/// A position in a value.
struct Reader<'a> {
    key: &'a [u8],
    kind: Kind,
    length: u64,
    /// The offset, rank, cursor or id at which the next piece starts. `None` after the last.
    position: Option<u128>,
    /// The number of elements to ask for.
    count: usize,
}

/// A part of a value.
struct Piece {
    /// The command that has read it.
    request: Vec<Vec<u8>>,
    /// The encoded string, or array of elements.
    reply: Vec<u8>,
}

impl<'a> Reader<'a> {
    fn new(key: &'a [u8], kind: Kind, length: u64) -> Self {
        let count = if kind == Kind::Text { PIECE_BYTES } else { 1 };
        Self { key, kind, length, position: Some(0), count }
    }

    fn request(&self, position: u128) -> Vec<Vec<u8>> {
        let (count, last) = (self.count, position.saturating_add(self.count as u128 - 1));
        let words = match self.kind {
            Kind::Text => format!("GETRANGE {position} {last}"),
            Kind::List => format!("LRANGE {position} {last}"),
            Kind::Set => format!("SSCAN {position} COUNT {count}"),
            Kind::Hash => format!("HSCAN {position} COUNT {count}"),
            Kind::SortedSet => format!("ZRANGE {position} {last} WITHSCORES"),
            Kind::Stream => format!("XRANGE {} + COUNT {count}", id_text(position)),
        };
        let mut request = Vec::from_iter(words.split(' ').map(Vec::from));
        request.insert(1, self.key.into());
        request
    }

    async fn next(&mut self, link: &mut Link<'_>) -> Result<Option<Piece>> {
        let Some(position) = self.position else { return Ok(None) };
        let (request, mut reply) = loop {
            let request = self.request(position);
            let max_bytes = if self.count > 1 { REPLY_BYTES } else { MAX_REPLY_BYTES };
            match link.call_within(&borrow(&request), max_bytes).await {
                // The elements have become much larger, so the pieces start small again.
                Err(Error::Refused(_)) if self.count > 1 && self.kind != Kind::Text => {
                    self.count = 1;
                }
                reply => break (request, reply?),
            }
        };

        self.position = match self.kind {
            Kind::Text | Kind::List | Kind::SortedSet => {
                Some(position + self.count as u128).filter(|next| *next < self.length.into())
            }
            Kind::Set | Kind::Hash => {
                let [cursor, elements] = Vec::from_iter(reply::elements(&reply))[..] else {
                    return Err(Error::Refused("the reply to a scan has no cursor".into()));
                };
                let cursor = text(cursor).parse().ok().filter(|cursor| *cursor != 0);
                reply = elements.into();
                cursor
            }
            Kind::Stream => {
                let last = reply::elements(&reply).nth(self.count - 1);
                last.and_then(|entry| parse_id(reply::elements(entry).next()?)?.checked_add(1))
            }
        };
        // The sizes of elements are not known beforehand, so pieces grow slowly and shrink at once.
        if self.kind != Kind::Text {
            let fitting = self.count * PIECE_BYTES / reply.len();
            self.count = fitting.clamp(1, MAX_PIECE_ELEMENTS.min(8 * self.count));
        }
        Ok(Some(Piece { request, reply }))
    }
}

fn borrow(args: &[Vec<u8>]) -> Vec<&[u8]> {
    args.iter().map(Vec::as_slice).collect()
}

/// Adds a command. synod would close the connection at one that is too large, and give no reason.
fn push_checked(pipeline: &mut Pipeline, args: &[&[u8]]) -> Result<()> {
    if args.iter().map(|arg| arg.len() + 16).sum::<usize>() > MAX_REQUEST_BYTES {
        return Err(Error::Refused(
            "a part of the value exceeds the limit of 64 MiB on a request".into(),
        ));
    }
    pipeline.push(args);
    Ok(())
}

impl Piece {
    /// The commands that add the piece to a key.
    fn writes(&self, key: &[u8], kind: Kind) -> Result<Pipeline> {
        let mut pipeline = Pipeline::default();
        let start = [kind.commands()[1], key];
        let mut elements = Vec::from_iter(strings(&self.reply));
        match kind {
            Kind::Text => elements.extend(reply::bulk(&self.reply)),
            Kind::SortedSet => elements.chunks_mut(2).for_each(<[_]>::reverse),
            Kind::Stream => {
                for entry in reply::elements(&self.reply) {
                    let fields = reply::elements(entry).skip(1).flat_map(strings);
                    let args = start.into_iter().chain(strings(entry)).chain(fields);
                    push_checked(&mut pipeline, &Vec::from_iter(args))?;
                }
            }
            Kind::List | Kind::Set | Kind::Hash => {}
        }

        // A scan may return several elements that each fill a request.
        let width = if matches!(kind, Kind::Hash | Kind::SortedSet) { 2 } else { 1 };
        let count = if self.reply.len() > REPLY_BYTES { 1 } else { MAX_PIECE_ELEMENTS };
        for chunk in elements.chunks(count * width) {
            push_checked(&mut pipeline, &[&start, chunk].concat())?;
        }
        Ok(pipeline)
    }

    /// Whether the key in `target` has this piece too.
    async fn is_in(&self, target: &mut Link<'_>, key: &[u8], kind: Kind) -> Result<bool> {
        let elements = Vec::from_iter(strings(&self.reply));
        let request = match kind {
            // The two servers scan in different orders, so the elements are looked up.
            Kind::Set | Kind::Hash if elements.is_empty() => return Ok(true),
            Kind::Set => [&[b"SMISMEMBER", key], &elements[..]].concat(),
            Kind::Hash => {
                [b"HMGET", key].into_iter().chain(elements.iter().copied().step_by(2)).collect()
            }
            _ => borrow(&self.request),
        };
        let found = target.call_within(&request, REPLY_BYTES.max(4 * self.reply.len())).await?;

        // Servers write the same score with different digits.
        let scored = |reply| {
            let parse = |score| str::from_utf8(score).ok()?.parse::<f64>().ok();
            Vec::from_iter(
                strings(reply).step_by(2).zip(strings(reply).skip(1).step_by(2).map(parse)),
            )
        };
        Ok(match kind {
            Kind::Set => {
                reply::elements(&found).map(reply::integer).eq(elements.iter().map(|_| Some(1)))
            }
            Kind::Hash => reply::elements(&found).map(reply::bulk).eq(elements
                .into_iter()
                .skip(1)
                .step_by(2)
                .map(Some)),
            Kind::SortedSet => scored(&found) == scored(&self.reply),
            Kind::Text | Kind::List | Kind::Stream => found == self.reply,
        })
    }
}

async fn lifetime(link: &mut Link<'_>, key: &[u8]) -> Result<Lifetime> {
    Ok(Lifetime::read(link, &[key]).await?[0])
}

impl Move<'_> {
    /// The shape of a key of the source. Only the survey has looked at its elements.
    async fn source_shape(&self, source: &mut Link<'_>, key: &[u8]) -> Result<Shape> {
        let shape = shape(source, key).await?;
        let gap = lock(&self.survey).gap_of(source.database, key);
        Ok(match shape {
            Shape::Known(kind, _) if kind != Kind::Text && gap == Some(Gap::KeySizes) => {
                Shape::Unfit(Gap::KeySizes, LARGE_ELEMENT.into())
            }
            shape => shape,
        })
    }

    /// Reads the next piece. Fails at a field with a lifetime, unless the user has accepted its loss.
    async fn next_piece(
        &self,
        reader: &mut Reader<'_>,
        source: &mut Link<'_>,
    ) -> Result<Option<Piece>> {
        let Some(piece) = reader.next(source).await? else { return Ok(None) };
        let may_expire = source.server.has_field_lifetimes();
        if reader.kind == Kind::Hash && may_expire && !self.accepts(Gap::FieldLifetimes) {
            let fields = Vec::from_iter(strings(&piece.reply).step_by(2));
            let count = fields.len().to_string();
            let request =
                [&[b"HPTTL", reader.key, b"FIELDS", count.as_bytes()], &fields[..]].concat();
            if !fields.is_empty()
                && reply::elements(&source.call(&request).await?)
                    .any(|left| reply::integer(left) >= Some(0))
            {
                let why = "fields have lifetimes; --accept field-lifetimes copies them without";
                return Err(Error::Refused(why.into()));
            }
        }
        Ok(Some(piece))
    }

    pub(super) async fn copy_in_pieces(
        &self,
        source: &mut Link<'_>,
        target: &mut Link<'_>,
        key: &[u8],
    ) -> Result<Copied> {
        let reader = match self.source_shape(source, key).await? {
            Shape::Known(kind, length) => Reader::new(key, kind, length),
            Shape::Missing => return Ok(Copied::Gone),
            Shape::Unfit(gap, _) if self.accepts(gap) => return Ok(Copied::Gone),
            Shape::Unfit(_, why) => return Err(Error::Refused(format!("the key {why}"))),
        };
        target.call(&[b"UNLINK", key]).await?;
        let copying = async {
            let written = self.write_pieces(reader, source, target).await;
            if let Err(error @ (Error::Failed(_) | Error::Denied(_))) = written {
                return Err(error);
            }

            // The lifetime comes last: the next piece would recreate a key that had expired meanwhile.
            let lifetime = lifetime(source, key).await?;
            if lifetime == Lifetime::Missing {
                return Ok(Copied::Gone);
            }
            if let Some(date) = lifetime.date_at(target.server) {
                target.call(&[b"PEXPIREAT", key, date.as_bytes()]).await?;
            }
            written.map(Copied::Bytes)
        };
        let copied = copying.await;

        // A part of a value must not pass for the whole. A full server still deletes.
        if !matches!(copied, Ok(Copied::Bytes(_))) {
            let deleted = target.call(&[b"UNLINK", key]).await;
            if !matches!(copied, Err(Error::Failed(_))) {
                deleted?;
            }
        }
        copied
    }

    /// Returns the size of the pieces.
    async fn write_pieces(
        &self,
        mut reader: Reader<'_>,
        source: &mut Link<'_>,
        target: &mut Link<'_>,
    ) -> Result<usize> {
        let (key, kind) = (reader.key, reader.kind);
        if kind == Kind::Stream {
            // `XADD` takes only ids above the last one, so the stream starts with the id 0.
            let empty =
                Stream { last_id: 0, max_deleted_id: 0, ..groups::read(source, key).await? };
            let mut pipeline = Pipeline::default();
            let payload = dump::encode_for(&Value::Stream(empty), target.server.version);
            push_checked(&mut pipeline, &[b"RESTORE", key, b"0", &payload])?;
            target.run(&pipeline).await?;
        }

        let mut bytes = 0;
        let mut progress = Progress::new("copy", "bytes of a large key");
        while let Some(piece) = self.next_piece(&mut reader, source).await? {
            target.run(&piece.writes(key, kind)?).await?;
            bytes += piece.reply.len();
            progress.advance(piece.reply.len());
        }

        // The totals are read after the entries, because a live stream may have grown.
        if kind == Kind::Stream {
            let totals = groups::read_totals(source, key).await?;
            let copied = reply::integer(&target.call(&[b"XLEN", key]).await?).unwrap_or(0) as u64;
            let mut words = id_text(totals.last_id);
            if target.server.version >= (7, 0) {
                let added = totals.entries_added.max(copied);
                words += &format!(
                    " ENTRIESADDED {added} MAXDELETEDID {}",
                    id_text(totals.max_deleted_id)
                );
            }
            let request = [b"XSETID", key].into_iter().chain(words.split(' ').map(str::as_bytes));
            target.call(&Vec::from_iter(request)).await?;
        }
        Ok(bytes)
    }

    pub(super) async fn compare_in_pieces(
        &self,
        source: &mut Link<'_>,
        target: &mut Link<'_>,
        key: &[u8],
    ) -> Result<KeyMatch> {
        let lifetimes = (lifetime(source, key).await?, lifetime(target, key).await?);
        let difference = match (self.source_shape(source, key).await?, shape(target, key).await?) {
            (Shape::Missing, _) => return Ok(KeyMatch::Gone),
            (Shape::Unfit(gap, why), _) if self.accepts(gap) => return Ok(KeyMatch::LeftOut(why)),
            // The copy keeps the fields that have expired since, and `HLEN` may count expired ones.
            (
                Shape::Known(Kind::Hash, length),
                copy @ (Shape::Known(Kind::Hash, _) | Shape::Missing),
            ) if self.may_lose_fields(source.server)
                && copy != Shape::Known(Kind::Hash, length) =>
            {
                // Without a copy in this run, the further fields may have another origin.
                let surplus =
                    "only the target has some fields, which may have expired in the source";
                let found =
                    self.difference(Reader::new(key, Kind::Hash, length), source, target).await;
                found.map(|found| found.or(self.options.compare.then_some(surplus)))
            }
            (_, Shape::Missing) => Ok(Some(KeyMatch::ABSENT)),
            (Shape::Known(kind, length), copy) if copy == Shape::Known(kind, length) => {
                self.difference(Reader::new(key, kind, length), source, target).await
            }
            _ => Ok(Some(KeyMatch::VALUE)),
        };
        match difference {
            // The key may have expired between two pieces.
            Ok(Some(_)) | Err(Error::Refused(_))
                if lifetimes.0.is_over() && lifetimes.1.is_over() =>
            {
                Ok(KeyMatch::Gone)
            }
            difference => Ok(KeyMatch::of(difference?, lifetimes.0, lifetimes.1)),
        }
    }

    /// Compares two values of one type and length. They are equal if the copy has every piece.
    async fn difference(
        &self,
        mut reader: Reader<'_>,
        source: &mut Link<'_>,
        target: &mut Link<'_>,
    ) -> Result<Option<&'static str>> {
        let (key, kind) = (reader.key, reader.kind);
        let mut progress = Progress::new("compare", "bytes of a large key");
        while let Some(piece) = self.next_piece(&mut reader, source).await? {
            if !piece.is_in(target, key, kind).await? {
                return Ok(Some(KeyMatch::VALUE));
            }
            progress.advance(piece.reply.len());
        }
        if kind != Kind::Stream {
            return Ok(None);
        }
        let has_counters = groups::have_counters(source.server, target.server);
        Ok(groups::difference(
            groups::read(source, key).await?,
            groups::read(target, key).await?,
            has_counters,
        ))
    }
}
