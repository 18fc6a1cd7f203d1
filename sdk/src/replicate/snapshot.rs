//! The formats of snapshots.
//!
//! A state in memory is one [`Snapshot`], cut into chunks. A state on disk is the service's own stream.
//! Each of its chunks begins with [`MORE`], and a last chunk is [`END`].

use std::fmt::Display;
use std::io::{self, Read};
use std::iter;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex};

use bytes::{Buf, Bytes};
use serde::{Deserialize, Serialize};
use synod_consensus::Index;
use synod_io::sync::lock;

use super::description::Programs;
use super::disk::AnyView;
use super::encoding::{Mismatch, Stored, postcard};
use super::machine::{Machine, Program, State};
use super::messages::Encoded;
use super::sessions::{Applied, Session, Sessions};
use super::standby::Standby;

const CHUNK_BYTES: usize = 256 << 10;
const MORE: u8 = 0x7e;
const END: u8 = 0x7f;

pub(crate) enum Frozen {
    /// Holds a reference to [`Program::frozen_copies`].
    Memory {
        machine: Machine,
        _counted: Arc<()>,
    },
    Disk(Mutex<Option<io::Result<Box<dyn AnyView>>>>, Arc<Program>),
}

#[derive(Serialize, Deserialize)]
enum Snapshot {
    /// Only read. Each session has its id, its last number and index, and its response.
    Version1 {
        sessions: Vec<(Index, u64, Index, Option<Bytes>)>,
        service: Bytes,
    },
    Version2 {
        programs: Option<Box<Programs>>,
        sessions: Vec<(Index, Session)>,
        service: Bytes,
    },
}

/// Runs a step of a snapshot. If it fails, a panic makes the runtime discard the snapshot and keep the log.
fn attempt<T, E: Display>(program: &Program, step: impl FnOnce() -> Result<T, E>) -> T {
    let why = match catch_unwind(AssertUnwindSafe(step)) {
        Ok(Ok(done)) => return done,
        Ok(Err(error)) => format!("cannot take a snapshot: {error}"),
        Err(_) => "cannot take a snapshot: the service panicked".into(),
    };
    tracing::error!("{why}");
    *lock(&program.snapshot_failure) = Some(why);
    resume_unwind(Box::new(()))
}

pub(super) fn chunks(frozen: &Frozen) -> Box<dyn Iterator<Item = Bytes> + '_> {
    match frozen {
        // The log must keep the skipped commands for an earlier program, and all parts of an upgrade.
        Frozen::Memory { machine, .. }
            if machine.standby.is_some() || machine.incoming.is_some() =>
        {
            resume_unwind(Box::new(()))
        }
        Frozen::Memory { machine, .. } => {
            let mut rest =
                attempt(&machine.program, || encode(machine).map_err(|error| unreadable(&error)));
            *lock(&machine.program.snapshot_failure) = None;
            Box::new(iter::from_fn(move || {
                (!rest.is_empty()).then(|| rest.split_to(rest.len().min(CHUNK_BYTES)))
            }))
        }
        Frozen::Disk(view, program) => {
            let view = lock(view).take().expect("a frozen state is written once");
            let mut stream = attempt(program, || view.and_then(AnyView::snapshot));
            let data = iter::from_fn(move || {
                let mut chunk = Vec::with_capacity(1 + CHUNK_BYTES);
                chunk.push(MORE);
                let read = || stream.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
                (attempt(program, read) > 0).then(|| chunk.into())
            });
            Box::new(data.chain(iter::once_with(|| {
                *lock(&program.snapshot_failure) = None;
                Bytes::from_static(&[END])
            })))
        }
    }
}

pub(crate) fn unreadable(error: &Mismatch) -> String {
    format!("the state cannot be read from its own snapshot: {error}")
}

pub(super) fn encode(machine: &Machine) -> Result<Bytes, Mismatch> {
    let State::Memory(service) = &machine.state else { unreachable!("a disk is frozen as a view") };
    Ok(postcard(&Snapshot::Version2 {
        programs: machine.programs.as_deref().cloned().map(Box::new),
        sessions: machine.sessions.iter().map(|(id, session)| (id, session.clone())).collect(),
        service: service.save()?,
    }))
}

/// The snapshot of a machine on standby, after the migration of its state.
pub(super) fn migrated(mut machine: Machine) -> Result<Bytes, Mismatch> {
    let (State::Memory(service), Some(Standby { saved: Some(saved) })) =
        (&machine.state, &machine.standby)
    else {
        unreachable!("only a complete state is migrated");
    };
    machine.state = State::Memory(service.load(machine.types(), saved)?);
    encode(&machine)
}

/// A machine like `old` with the state of a snapshot. A state on disk is replaced in place.
pub(super) fn restore(
    old: &Machine,
    chunks: &mut dyn Iterator<Item = Bytes>,
) -> Result<Machine, String> {
    let service = match &old.state {
        State::Memory(service) => service,
        State::Disk(disk) => {
            let Some(first) = chunks.next() else { return Err(disk.lost_entries()) };
            let mut chunks = iter::once(first).chain(chunks);
            let mut stream = Stream { chunks: &mut chunks, rest: Bytes::new(), has_ended: false };
            return disk.restore(&mut stream).map_err(|error| error.to_string());
        }
    };

    let mut bytes = Vec::new();
    chunks.for_each(|chunk| bytes.extend_from_slice(&chunk));
    let (programs, sessions, saved) =
        match synod_codec::decode(&bytes).map_err(|error| error.to_string())? {
            Snapshot::Version1 { sessions, service } => {
                let sessions = sessions.into_iter().map(|(id, number, index, response)| {
                    (id, Session { number, index, result: Applied::Done { index, response } })
                });
                (None, Sessions::of(sessions), Encoded::Unnamed(service))
            }
            Snapshot::Version2 { programs, sessions, service } => {
                (programs.map(Arc::from), Sessions::of(sessions), Encoded::Named(service))
            }
        };
    drop(bytes);

    let unreadable = |error| format!("it is of another version ({error})");
    let version = match &saved {
        Encoded::Named(bytes) => Stored::parse(bytes).map_err(unreadable)?.version(),
        Encoded::Unnamed(_) => 0,
    };
    let (service, standby) = if old.program.stands_by_for(version).map_err(unreadable)? {
        (service.boxed_clone(), Some(Standby { saved: Some(saved) }))
    } else {
        (service.load(old.types(), &saved).map_err(unreadable)?, None)
    };
    let empty = Machine::new(State::Memory(service), old.program.clone());
    Ok(Machine { sessions, programs, standby, ..empty })
}

/// The service's own stream. A damaged snapshot ends early, which must not look like the stream's end.
struct Stream<'a> {
    chunks: &'a mut dyn Iterator<Item = Bytes>,
    rest: Bytes,
    has_ended: bool,
}

impl Read for Stream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() && !self.has_ended {
            let chunk = self.chunks.next().unwrap_or_default();
            match chunk.first() {
                Some(&MORE) => self.rest = chunk.slice(1..),
                Some(&END) => self.has_ended = true,
                _ => {
                    return Err(io::Error::other(
                        "the snapshot is incomplete, or not one of a disk",
                    ));
                }
            }
        }
        (&mut self.rest).reader().read(buffer)
    }
}
