//! Checks the permissions of requests, and isolates the sessions of different users.
//!
//! | request | needs |
//! |---|---|
//! | get, range | `read` |
//! | put, append, delete | `write` |
//! | compare and swap | both |
//! | transaction | all that its comparisons and both of its branches need; `read` for previous entries |
//! | watch, changes | `watch` |
//! | grant, keep-alive, revoke, put with a lease | `write` on some key, and on all keys of the lease |
//! | time to live | `read` or `write` on some key; `read` on the keys that it lists |
//! | list of leases, sizes | `read` or `write` on some key |
//! | hash | `read` on all keys |
//! | compaction, import | `admin` on all keys |
//! | settings, alarms | `admin` on `cluster` |
//! | change of members or leader | `admin` on `cluster` |
//!
//! The store numbers sessions in order, caches their responses, and knows no users. A user who
//! named another's session could read those responses, or make the other's next write look like a
//! duplicate. Users therefore see session ids only through a [`Veil`].

use bytes::Bytes;
use synod_http::{Caller, Denial, IdPermutation};
use synod_kv_core::message::{Action, Command, Op, Query, Span, Txn};
use synod_kv_core::mvcc::{self, Read, Write};
use synod_kv_core::wire::Ask;
use synod_rights::{CLUSTER, Kind, Names};

pub(crate) const KV: &str = "kv";

/// Variant indexes of `Command` and `Op`.
const KEEP_ALIVE: u8 = 1;
const WRITE: u8 = 3;
const ONCE: u8 = 6;
const DELETE: u8 = 2;

pub(crate) struct Permit {
    pub(crate) caller: Caller,
    pub(crate) veil: Option<IdPermutation>,
    /// Cache of the last session used: the client's id for it, and the store's id, encoded.
    session: Option<(u64, Vec<u8>)>,
}

impl Permit {
    pub(crate) fn new(caller: Caller) -> Self {
        Self { veil: caller.id_permutation(), caller, session: None }
    }

    /// Checks the permission for a request. Watches are checked [separately](Self::watch).
    pub(crate) fn check(&self, ask: &Ask) -> Result<(), Denial> {
        match ask {
            _ if !self.caller.is_restricted() => Ok(()),
            Ask::Write(command) => self.command(command),
            Ask::Read(query) | Ask::Stale { query, .. } => match query {
                // There is no such key. Clients ask for it to learn the revision.
                Query::Get { key } if key.is_empty() && self.caller.is_valid() => Ok(()),
                Query::Get { key } => self.may(Kind::Read, Names::One(key)),
                Query::Range { start, end, .. } => {
                    self.may(Kind::Read, Names::Range(start, end.as_deref()))
                }
                Query::Changes { keys, .. } => self.watch(keys),
            },
            Ask::Evaluate { read, .. } => self.mvcc_read(read),
            Ask::Operate(_) => self.administer_cluster(),
            Ask::Status | Ask::Services if !self.caller.is_valid() => {
                self.may(Kind::Read, Names::Any)
            }
            Ask::Watch(_) | Ask::Cancel | Ask::Status | Ask::Services => Ok(()),
        }
    }

    /// Whether the client may watch these keys.
    pub(crate) fn watch(&self, keys: &Span) -> Result<(), Denial> {
        self.may(Kind::Watch, names(keys))
    }

    /// Copies a command out of the receive buffer for the log, and translates its session id to the
    /// store's.
    pub(crate) fn unveiled(&mut self, command: &[u8]) -> Bytes {
        let (Some(veil), Some((first @ &(KEEP_ALIVE..=WRITE | ONCE), rest))) =
            (&self.veil, command.split_first())
        else {
            return Bytes::copy_from_slice(command);
        };
        // A command without a valid session id is truncated, so the store rejects it as malformed.
        let Some((named, rest)) = number(rest) else { return Bytes::copy_from_slice(&[*first]) };
        self.session.take_if(|(known, _)| *known != named);
        let (_, session) = self.session.get_or_insert_with(|| {
            let mut session = Vec::new();
            synod_codec::encode(&veil.reveal(named), &mut session);
            (named, session)
        });
        [&[*first], &session[..], rest].concat().into()
    }

    fn may(&self, kind: Kind, names: Names<'_>) -> Result<(), Denial> {
        self.caller.may(kind.on(KV, names))
    }

    fn command(&self, command: &[u8]) -> Result<(), Denial> {
        if let Some(key) = key_of_blind_write(command) {
            return self.may(Kind::Write, Names::One(key));
        }
        match synod_codec::decode(command) {
            Ok(Command::Write { op, .. }) => self.operation(&op),
            Ok(Command::Apply(write) | Command::Once { write, .. }) => self.mvcc_write(&write),
            // A transaction that only reads needs a session too.
            Ok(Command::Open { .. }) if self.caller.has(Kind::Read.on(KV, Names::Any)) => Ok(()),
            Ok(Command::Open { .. }) => self.may(Kind::Write, Names::Any),
            Ok(Command::KeepAlive { .. } | Command::Close { .. }) => match self.veil {
                Some(_) if self.caller.is_valid() => Ok(()),
                // Workers and anonymous callers have no veil, and can name the session of any client.
                _ => use_any_key(&self.caller),
            },
            // A newer node might understand a command that this one cannot decode.
            Ok(Command::Tick { .. } | Command::Expiry(_)) | Err(_) => {
                self.may(Kind::Admin, Names::All)
            }
        }
    }

    /// Checks the permission for a write.
    pub(crate) fn operation(&self, op: &Op) -> Result<(), Denial> {
        match op {
            Op::Put { key, .. } | Op::Append { key, .. } | Op::Delete { key } => {
                self.may(Kind::Write, Names::One(key))
            }
            Op::Cas { key, .. } => self.write(Names::One(key), true),
            Op::Txn(txn) => self.transaction(txn),
        }
    }

    fn write(&self, names: Names<'_>, also_reads: bool) -> Result<(), Denial> {
        self.may(Kind::Write, names)?;
        if also_reads { self.may(Kind::Read, names) } else { Ok(()) }
    }

    fn transaction(&self, Txn { compares, success, failure }: &Txn) -> Result<(), Denial> {
        compares.iter().try_for_each(|compare| self.may(Kind::Read, names(&compare.keys)))?;
        success.iter().chain(failure).try_for_each(|action| match action {
            Action::Put { key, prev, .. } => self.write(Names::One(key), *prev),
            Action::Get { keys, .. } => self.may(Kind::Read, names(keys)),
            Action::Delete { keys, prev } => self.write(names(keys), *prev),
        })
    }

    fn administer_cluster(&self) -> Result<(), Denial> {
        self.caller.may(Kind::Admin.on(CLUSTER, Names::All))
    }

    /// The keys of a lease are checked [later](crate::mvcc::Task), because that needs the store.
    pub(crate) fn mvcc_write(&self, write: &Write) -> Result<(), Denial> {
        match write {
            Write::Put(put) => self.write(Names::One(&put.key), put.prev),
            Write::Delete(delete) => self.write(names(&delete.keys), delete.prev),
            Write::Txn(txn) => self.nested(txn),
            Write::Grant { .. } | Write::KeepAlive { .. } | Write::Revoke { .. } => {
                check_lease(&self.caller, Kind::Write, &[])
            }
            Write::Compact { .. } | Write::Import(_) => self.may(Kind::Admin, Names::All),
            // After etcd's `auth enable`, the other members may still administer the cluster.
            _ => self.administer_cluster().and_then(|()| self.may(Kind::Admin, Names::All)),
        }
    }

    pub(crate) fn mvcc_read(&self, read: &Read) -> Result<(), Denial> {
        match read {
            Read::Range(range) => self.may(Kind::Read, names(&range.keys)),
            Read::Txn(txn) => use_any_key(&self.caller).and_then(|()| self.nested(txn)),
            Read::Lease { .. } | Read::Leases => check_lease(&self.caller, Kind::Read, &[]),
            Read::Stats => use_any_key(&self.caller),
            Read::Hash { .. } => self.may(Kind::Read, Names::All),
            _ => self.administer_cluster(),
        }
    }

    fn nested(&self, mvcc::Txn { compares, success, failure }: &mvcc::Txn) -> Result<(), Denial> {
        compares.iter().try_for_each(|compare| self.may(Kind::Read, names(&compare.keys)))?;
        success.iter().chain(failure).try_for_each(|op| match op {
            mvcc::Op::Range(range) => self.may(Kind::Read, names(&range.keys)),
            mvcc::Op::Put(put) => self.write(Names::One(&put.key), put.prev),
            mvcc::Op::Delete(delete) => self.write(names(&delete.keys), delete.prev),
            mvcc::Op::Txn(nested) => self.nested(nested),
        })
    }
}

fn use_any_key(caller: &Caller) -> Result<(), Denial> {
    let may_write = caller.has(Kind::Write.on(KV, Names::Any));
    if may_write { Ok(()) } else { caller.may(Kind::Read.on(KV, Names::Any)) }
}

/// Whether `caller` has the permission `kind` on all keys of a lease.
pub(crate) fn has_lease_keys(caller: &Caller, kind: Kind, keys: &[Bytes]) -> bool {
    keys.iter().all(|key| caller.has(kind.on(KV, Names::One(key))))
}

/// Decides a request that reads or writes a lease with these keys, for every protocol of the store.
/// Errors: the denial, which names no key.
pub fn check_lease(caller: &Caller, kind: Kind, keys: &[Bytes]) -> Result<(), Denial> {
    // A lease may have no key, and must still be closed to users without any right on the store.
    if kind == Kind::Read { use_any_key(caller) } else { caller.may(kind.on(KV, Names::Any)) }?;

    // A denial of the key itself would reveal its name.
    if has_lease_keys(caller, kind, keys) { Ok(()) } else { caller.may(kind.on(KV, Names::All)) }
}

pub(crate) fn names(keys: &Span) -> Names<'_> {
    match keys {
        Span::One(key) => Names::One(key),
        Span::Range { start, end } => Names::Range(start, end.as_deref()),
    }
}

/// The key of an encoded put, append or delete. Most writes are such, and decoding would copy their values.
fn key_of_blind_write(command: &[u8]) -> Option<&[u8]> {
    let (&WRITE, mut rest) = command.split_first()? else { return None };
    // Skip `session`, `number` and `answered_below`.
    for _ in 0..3 {
        rest = number(rest)?.1;
    }
    let (..=DELETE, rest) = rest.split_first()? else { return None };
    let (length, rest) = number(rest)?;
    rest.get(..usize::try_from(length).ok()?)
}

/// Decodes a varint (seven bits per byte, lowest first). Returns it and the remaining bytes.
fn number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let last = bytes.iter().take(10).position(|byte| *byte < 0x80)?;
    let (digits, rest) = bytes.split_at(last + 1);
    Some((digits.iter().rev().fold(0, |number, digit| number << 7 | u64::from(digit & 0x7f)), rest))
}

#[cfg(test)]
mod tests {
    use synod_kv_core::message::{Expect, SessionId};

    use super::*;

    /// The permission check must see the same key as the store, for every encoding of a command.
    #[test]
    fn the_key_that_is_checked_is_the_key_that_is_written() {
        let (key, value) = (Bytes::from(vec![b'k'; 130]), Bytes::from_static(b"v"));
        let ops = [
            Op::Put { key: key.clone(), value: value.clone() },
            Op::Append { key: key.clone(), value: value.clone() },
            Op::Delete { key: key.clone() },
            Op::Cas { key: key.clone(), expect: Expect::Absent, value },
        ];
        for op in ops {
            let (is_blind, mut command) = (!matches!(op, Op::Cas { .. }), Vec::new());
            let write =
                Command::Write { session: SessionId(u64::MAX), number: 300, answered_below: 1, op };
            synod_codec::encode(&write, &mut command);
            assert_eq!(key_of_blind_write(&command), is_blind.then_some(&key[..]));
            for (offset, byte) in
                (0..20).flat_map(|offset| (0..=255).map(move |byte| (offset, byte)))
            {
                let (mut changed, mut longer) = (command.clone(), command.clone());
                changed[offset] = byte;
                longer.insert(offset, byte);
                for command in [changed, longer] {
                    let (Some(checked), Ok(decoded)) =
                        (key_of_blind_write(&command), synod_codec::decode(&command))
                    else {
                        continue;
                    };
                    let Command::Write {
                        op: Op::Put { key, .. } | Op::Append { key, .. } | Op::Delete { key },
                        ..
                    } = decoded
                    else {
                        panic!("{decoded:?} is no blind write");
                    };
                    assert_eq!(checked, key);
                }
            }
        }
    }
}
