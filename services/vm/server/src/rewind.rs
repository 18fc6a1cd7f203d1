//! Finds the point before the input that made a guest fail.
//!
//! That input is the last that the guest has taken. It can be withdrawn only if no client has got
//! output since, which includes the end of a connection. Other inputs of the same arrival are
//! withdrawn with it, because a guest may read several requests, or one in pieces, before it
//! handles any.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::{Arc, Mutex};

use synod_codec::decode;
use synod_io::sync::lock;
use synod_vm_core::{Change, Ending, Entry, Need, Outbound, Piece, Rewind, StreamId, World};

use crate::Result;
use crate::engine::Program;
use crate::guest::{Guest, Interrupt, Source};
use crate::log::{Header, Reader};

/// The place at which a restart leaves a log.
#[derive(Clone)]
pub(crate) struct Cut {
    /// The number after the last entry that stays. That entry gets the rewind.
    pub(crate) end: u64,
    pub(crate) rewind: Rewind,
}

pub(crate) enum Finding {
    /// The log does not reach a failure.
    NoFailure,
    Possible(Cut),
    /// The guest cannot continue, for this reason.
    Impossible(&'static str),
}

struct Search {
    reader: Reader,
    batch: VecDeque<Entry>,
    /// The number of the log's first entry.
    first: u64,
    /// Whether standard output is the guest's answer. For a server, it is only a log.
    has_no_listener: bool,
    /// The bytes of the current transfer to the host's folders.
    transfer: Vec<u8>,
    finding: Arc<Mutex<Finding>>,
}

impl Search {
    fn observe_outputs(&mut self, world: &mut World) {
        let mut finding = lock(&self.finding);
        let mut is_answered = world.has_just_closed();
        for output in world.take_outputs() {
            let Finding::Possible(cut) = &mut *finding else { continue };
            let (stream, data) = match output {
                Outbound::Data(stream, data) => (stream, Some(data)),
                Outbound::End(stream) => (stream, None),
                _ => continue,
            };
            is_answered |= stream >= StreamId::FIRST_CONNECTION
                || stream == StreamId::STDOUT && self.has_no_listener;
            if let (StreamId::CHANGES, Some(data)) = (stream, data)
                && let Ok(piece) = decode::<Piece>(&data)
            {
                self.transfer.truncate(piece.offset as usize);
                self.transfer.extend_from_slice(&piece.data);
                if self.transfer.len() as u64 == piece.size_bytes {
                    let changes = decode::<Option<Vec<Change>>>(&self.transfer).ok().flatten();
                    let paths =
                        changes.into_iter().flatten().map(|change| (change.folder, change.path));
                    cut.rewind.paths.extend(paths);
                }
            }
        }
        if is_answered && matches!(*finding, Finding::Possible(_)) {
            *finding = Finding::Impossible(
                "a client has got output after the guest's last input, or has seen it close a connection, \
                 and that cannot be taken back",
            );
        }
    }
}

impl Source for Search {
    fn serve(&mut self, world: &mut World, _: Need) -> std::result::Result<(), Interrupt> {
        self.observe_outputs(world);
        if self.batch.is_empty() {
            self.batch = self.reader.batch().map_err(Interrupt::Failed)?.unwrap_or_default().into();
        }
        let entry = self.batch.pop_front().ok_or(Interrupt::Break)?;
        world.take_in(&entry).map_err(|divergence| Interrupt::Failed(divergence.into()))
    }

    fn returned(&mut self, world: &mut World) -> std::result::Result<(), Interrupt> {
        self.observe_outputs(world);
        // The end is no call, so the last input would seem to repeat.
        if world.ending().is_some() {
            return Ok(());
        }
        let (end, mut finding) = (world.position().entries, lock(&self.finding));
        let is_same_arrival = matches!(&*finding, Finding::Possible(cut) if cut.end == end);
        // A snapshot may hold unread input, but has no entry that could take the rewind.
        if world.has_just_taken_input() && !is_same_arrival && end > self.first {
            let mut rewind = Rewind::default();
            rewind.calls = world.calls() - 1;
            *finding = Finding::Possible(Cut { end, rewind });
        }
        Ok(())
    }
}

/// Replays a whole log. Reports each slow step to `busy`.
pub(crate) fn find(log: &Path, busy: &dyn Fn(&str)) -> Result<Finding> {
    let (reader, Header { image, snapshot, first, .. }) = Reader::open(log)?;
    let finding = Arc::new(Mutex::new(Finding::Impossible(match snapshot {
        Some(_) => "the guest has taken no input since the snapshot with which its log begins",
        None => "the guest has taken no input, so it would fail again",
    })));
    let search = Search {
        reader,
        batch: VecDeque::new(),
        first,
        has_no_listener: image.setup.listeners == 0,
        transfer: Vec::new(),
        finding: finding.clone(),
    };
    let guest = Guest::new(&image, snapshot.as_ref())?;
    let thread = guest.spawn(Program::load(&image, busy)?, search, |state| {
        state.map(|state| state.world.ending().is_some_and(Ending::is_failure))
    });
    let has_failed = thread?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    let finding = std::mem::replace(&mut *lock(&finding), Finding::NoFailure);
    Ok(if has_failed { finding } else { Finding::NoFailure })
}
