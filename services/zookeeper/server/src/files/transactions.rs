//! A log has a header, and then transactions with a checksum each. Zeros fill the rest of the file.

use std::path::Path;

use adler2::adler32_slice;
use synod_error::{ErrorMessage, bail, message};
use synod_zookeeper_core::jute::Reader;
use synod_zookeeper_core::{Acl, Error, Node, Owner, State, Tree, parent};

use crate::files::{digest, is_node_path, session};

const MAGIC: &[u8] = b"ZKLG";
const HEADER_BYTES: usize = 16;
const END_OF_RECORD: [u8; 1] = *b"B";
/// ZooKeeper keeps at least this much padding after the last record.
const PADDING: [u8; 4_096] = [0; 4_096];

/// The kinds of transactions. Most are numbered like their requests.
const CLOSE_SESSION: i32 = -11;
const CREATE_SESSION: i32 = -10;
const FAILED: i32 = -1;
const CREATE: i32 = 1;
const DELETE: i32 = 2;
const SET_DATA: i32 = 5;
const SET_ACL: i32 = 7;
const CHECK: i32 = 13;
const MULTI: i32 = 14;
const CREATE2: i32 = 15;
const RECONFIG: i32 = 16;
const CREATE_CONTAINER: i32 = 19;
const DELETE_CONTAINER: i32 = 20;
const CREATE_TTL: i32 = 21;

struct Header {
    session: i64,
    zxid: i64,
    time_ms: i64,
}

/// Applies the transactions of a log that follow the state's zxid.
///
/// Zxids do not show whether the end of an epoch, or a whole one, is missing. `unverified` holds the
/// zxid before such a jump, until a digest has confirmed the tree.
pub(crate) fn replay(
    path: &Path,
    state: &mut State,
    unverified: &mut Option<i64>,
) -> Result<(), ErrorMessage> {
    let bytes = std::fs::read(path).map_err(ErrorMessage::new)?;
    // A crash or a full disk can leave a log without its header. A later gap would still be found.
    let Some((header, records)) = bytes.split_at_checked(HEADER_BYTES) else { return Ok(()) };
    if !header.starts_with(MAGIC) {
        bail!("it is no transaction log");
    }

    let input = &mut Reader(records);
    loop {
        let damaged = |last: i64| message!("it is damaged after the transaction 0x{last:x}");
        let rest = input.0;
        let Ok((checksum, record, end)) = read_record(input) else {
            // A record that the file cuts off was never acknowledged. In a file that still has its
            // padding, the length itself is wrong.
            let is_padded = rest.len() > PADDING.len() && rest.ends_with(&PADDING);
            return if is_padded { Err(damaged(state.zxid)) } else { Ok(()) };
        };
        if end != END_OF_RECORD || checksum != i64::from(adler32_slice(record)) {
            // A last record whose end is still the padding was not acknowledged either.
            let is_tail = end == [0] && input.0.iter().all(|byte| *byte == 0);
            return if is_tail { Ok(()) } else { Err(damaged(state.zxid)) };
        }

        let input = &mut Reader(record);
        let (header, kind) = read_header(input).map_err(|_| damaged(state.zxid))?;
        if header.zxid <= state.zxid {
            continue;
        }
        let missing = |last: i64| {
            message!("transactions between 0x{last:x} and 0x{:x} are missing", header.zxid)
        };
        if header.zxid != state.zxid + 1 {
            // The transactions of an epoch count from 1, without gaps.
            if header.zxid & 0xffff_ffff != 1 {
                return Err(missing(state.zxid));
            }
            unverified.get_or_insert(state.zxid);
        }
        apply(state, &header, kind, input).map_err(|error| match error {
            Error::Unimplemented => {
                message!("the transaction 0x{:x} is of an unknown kind", header.zxid)
            }
            Error::BadVersion => message!(
                "the transaction 0x{:x} builds on earlier ones that are missing",
                header.zxid
            ),
            _ => damaged(state.zxid),
        })?;
        state.zxid = header.zxid;

        if let Some(stored) = digest::stored(input.0)
            && let Some(last) = unverified.take()
            && digest::differs(&state.tree, header.zxid, stored)
        {
            bail!("{}: the tree does not match the log's digest", missing(last));
        }
    }
}

fn read_record<'a>(input: &mut Reader<'a>) -> Result<(i64, &'a [u8], [u8; 1]), Error> {
    Ok((input.long()?, input.bytes()?, input.array()?))
}

fn read_header(input: &mut Reader<'_>) -> Result<(Header, i32), Error> {
    let (session, _xid) = (input.long()?, input.int()?);
    Ok((Header { session, zxid: input.long()?, time_ms: input.long()? }, input.int()?))
}

/// A node that is missing here is deleted by a later transaction, which the snapshot already shows.
fn apply(
    state: &mut State,
    header: &Header,
    kind: i32,
    input: &mut Reader<'_>,
) -> Result<(), Error> {
    let tree = &mut state.tree;
    match kind {
        CREATE | CREATE2 | CREATE_CONTAINER | CREATE_TTL => create(tree, header, kind, input)?,
        DELETE | DELETE_CONTAINER => delete(tree, input.text()?, header.zxid),
        SET_DATA | RECONFIG => {
            let (path, data, version) = (input.text()?, input.buffer()?, input.int()?);
            if kind == SET_DATA {
                check_next(tree.get(path), header, |node| node.version, version)?;
            }
            tree.update(path, |node| {
                node.data = data.map(Into::into);
                (node.version, node.mzxid, node.mtime) = (version, header.zxid, header.time_ms);
            });
        }
        SET_ACL => tree.set_acl(input.text()?, &Acl::read_list(input)?, input.int()?),
        MULTI => {
            let parts = input.list(|input| Ok((input.int()?, input.bytes()?)))?;
            if parts.iter().all(|(kind, _)| ![FAILED, MULTI].contains(kind)) {
                for (kind, bytes) in parts {
                    apply(state, header, kind, &mut Reader(bytes))?;
                }
            }
        }
        CREATE_SESSION => {
            state.sessions.insert(header.session, session(header.session, input.int()?));
        }
        CLOSE_SESSION => {
            // Since 3.6 the record lists the ephemeral nodes. Those that the snapshot lacks still
            // change their parents.
            state.sessions.remove(&header.session);
            let owned = Vec::from_iter(tree.ephemerals_of(header.session).cloned());
            let listed = input.list(Reader::text).unwrap_or_default();
            for path in listed.into_iter().chain(owned.iter().map(|path| &**path)) {
                delete(tree, path, header.zxid);
            }
        }
        FAILED | CHECK => {}
        _ => return Err(Error::Unimplemented),
    }
    Ok(())
}

fn create(
    tree: &mut Tree,
    header: &Header,
    kind: i32,
    input: &mut Reader<'_>,
) -> Result<(), Error> {
    let (path, data, acl) = (input.text()?, input.buffer()?, Acl::read_list(input)?);
    let is_ephemeral = matches!(kind, CREATE | CREATE2) && input.boolean()?;
    let created = input.int()?;
    let owner = match kind {
        CREATE_CONTAINER => Owner::CONTAINER,
        CREATE_TTL => Owner::ttl(input.long()?),
        _ if is_ephemeral => Owner(header.session),
        _ => Owner::NONE,
    };

    let parent = parent(path).filter(|_| is_node_path(path)).ok_or(Error::Marshalling)?;
    check_next(tree.get(parent), header, |parent| parent.created, created)?;

    // A node that exists already is newer than this transaction. Later ones rebuild it.
    remove_all(tree, path);
    tree.insert(path, Node::new(data, owner, header.zxid, header.time_ms), &acl);
    tree.update(parent, |parent| {
        parent.created = parent.created.max(created);
        parent.pzxid = parent.pzxid.max(header.zxid);
    });
    Ok(())
}

/// Fails if a transaction raises a node's counter by more than 1. This also finds gaps in logs without digests.
fn check_next(
    node: Option<&Node>,
    header: &Header,
    counter: fn(&Node) -> i32,
    next: i32,
) -> Result<(), Error> {
    // The snapshot may have a later node of the same path, whose counters have started again.
    match node.filter(|node| node.czxid < header.zxid) {
        Some(node) if next.wrapping_sub(counter(node)) > 1 => Err(Error::BadVersion),
        _ => Ok(()),
    }
}

fn delete(tree: &mut Tree, path: &str, zxid: i64) {
    remove_all(tree, path);
    if let Some(parent) = parent(path) {
        tree.update(parent, |parent| parent.pzxid = parent.pzxid.max(zxid));
    }
}

fn remove_all(tree: &mut Tree, path: &str) {
    let mut paths =
        Vec::from_iter(path.get(1..).filter(|name| !name.is_empty()).map(|_| path.to_owned()));
    let mut next = 0;
    while let Some(parent) = paths.get(next).cloned() {
        paths.extend(tree.children(&parent).map(|(name, _)| format!("{parent}/{name}")));
        next += 1;
    }
    for path in paths.iter().rev() {
        tree.remove(path);
    }
}
