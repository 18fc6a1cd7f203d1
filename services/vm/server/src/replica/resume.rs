//! Starts a first primary's guest from a stored log, for a restart.
//!
//! The guest replays the old log, which is copied into a new one and never changed. Its outputs are
//! dropped, because clients may have seen them. A guest that ends within the log goes live at that
//! point, so that it delivers its files and its outcome again.

use std::collections::VecDeque;
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use synod_vm_core::{Buffer, Entry, Inbound, Need, Order, Position, Rewind, Vm, World};

use super::channel::Channel;
use super::{Context, TaskEvent, boot};
use crate::guest::{Guest, Interrupt, Source};
use crate::log::{Header, Log, Reader, Role, draft_path};
use crate::mesh::Mesh;
use crate::restart::{self, Summary};
use crate::rewind::{self, Finding};
use crate::wire::LinkMessage;
use crate::{Error, Result};

/// The logs on this host from before a restart.
pub(super) enum OldLogs {
    Unknown,
    Reading,
    Known(Vec<Summary>),
}

impl OldLogs {
    /// Answers the relay's survey, which it repeats until it has chosen. The first call begins to
    /// read the logs.
    pub(super) fn report(&mut self, context: &Arc<Context>, mesh: &mut Mesh) {
        match self {
            Self::Unknown => {
                *self = Self::Reading;
                let (context, home) = (context.clone(), mesh.home.clone());
                synod_io::task::spawn_blocking(move || {
                    let logs =
                        restart::survey(&home, context.key, &context.log, context.welcome.machine);
                    context.task_events.blocking_send(TaskEvent::Surveyed(logs)).ok()
                });
            }
            Self::Reading => {}
            Self::Known(logs) => mesh.broadcast(&LinkMessage::Stored(logs.clone())),
        }
    }
}

/// Starts the guest, and blocks until it has replayed the old log. Returns its new, durable log.
pub(super) fn resume(context: &Context, old_log: &Summary) -> Result<(Log, Position)> {
    let (welcome, draft) = (&context.welcome, draft_path(&context.log));
    // The new log must outrank the old one, or a later restart would return to the old one.
    if old_log.epoch() > Some(welcome.stored_epoch(0)) {
        let path = old_log.path.display();
        return Err(Error::Halted(format!(
            "{path} is newer than the arbiter's record; force the restart on this machine"
        )));
    }
    // A guest whose input cannot be withdrawn fails again, and every host reports that.
    let finding = old_log.must_rewind.then(|| rewind::find(&old_log.path, &|_| ())).transpose()?;
    let (end, rewind) = match finding {
        Some(Finding::Possible(cut)) => (cut.end, Some(cut.rewind)),
        _ => (old_log.end, None),
    };

    let (old, Header { machine, first, snapshot, .. }) = Reader::open(&old_log.path)?;
    let guest = Guest::new(&welcome.image, snapshot.as_ref())?;
    // The old log may have this replica's path.
    let new = Log::create(&draft, &Header { machine, first, image: &welcome.image, snapshot })?;
    let (done, replayed) = mpsc::channel();
    let (batch, consumed) = (VecDeque::new(), Vec::new());
    let replay = Some(Replay { old, end, rewind, batch, consumed, new, done });
    boot::spawn(context, guest, Resuming { replay, channel: context.channel.clone() })?;
    let Ok((mut log, position)) = replayed.recv() else {
        std::fs::remove_file(draft).ok();
        let path = old_log.path.display();
        return Err(Error::Halted(format!(
            "{path} cannot be replayed; `synod vm replay` shows why"
        )));
    };
    log.append_role(Role {
        replica: context.claimant.0,
        epoch: welcome.stored_epoch(0),
        is_primary: true,
    })?;
    log.rename(&context.log)?;
    log.sync().map(|()| (log, position))
}

/// A source that replays an old log, and then hands the guest to the replica's channel.
struct Resuming {
    replay: Option<Replay>,
    channel: Arc<Channel>,
}

struct Replay {
    old: Reader,
    /// The number after the last entry to replay.
    end: u64,
    /// An input to add to that entry.
    rewind: Option<Rewind>,
    batch: VecDeque<Entry>,
    /// The entries that the guest has consumed, and that the new log lacks.
    consumed: Vec<Entry>,
    new: Log,
    done: mpsc::Sender<(Log, Position)>,
}

impl Replay {
    /// The next entry, or `None` at the end.
    fn next(&mut self) -> Result<Option<&Entry>> {
        let number = self.new.end() + self.consumed.len() as u64;
        if number >= self.end {
            return Ok(None);
        }
        if self.batch.is_empty() {
            self.new.append(&std::mem::take(&mut self.consumed))?;
            self.batch = self.old.batch()?.unwrap_or_default().into();
        }
        let shrunk = || Error::File("a stored log has shrunk during the restart".into());
        let mut entry = self.batch.pop_front().ok_or_else(shrunk)?;
        if number + 1 == self.end {
            entry.inputs.extend(self.rewind.as_ref().map(Inbound::from));
        }
        self.consumed.push(entry);
        Ok(self.consumed.last())
    }

    /// Logs the switch to the new relay, which breaks the guest's old connections.
    fn attach(&mut self, world: &mut World, channel: &Channel) -> Result<()> {
        let mut buffer = Buffer::default();
        buffer.order(Order::GoLive);
        buffer.order(Order::Deliver(vec![Inbound::Restarted, Inbound::Attached(Vm::RELAY)]));
        buffer.serve(world, Need::Now, channel.time(), |_| ())?;
        world.take_outputs().for_each(drop);
        self.consumed.extend(buffer.take().unwrap_or_default().entries);
        self.new.append(&self.consumed)
    }
}

impl Source for Resuming {
    fn serve(&mut self, world: &mut World, need: Need) -> std::result::Result<(), Interrupt> {
        let Some(replay) = &mut self.replay else { return self.channel.serve(world, need) };
        world.take_outputs().for_each(drop);
        if world.ending().is_some() {
            self.channel.note_ended();
        } else if let Some(entry) = replay.next().map_err(Interrupt::Failed)? {
            return world.take_in(entry).map_err(|divergence| Interrupt::Failed(divergence.into()));
        }
        replay.attach(world, &self.channel).map_err(Interrupt::Failed)?;
        let Replay { new, done, .. } = self.replay.take().expect("it was checked above");
        done.send((new, world.position())).ok();
        Ok(())
    }

    fn calling(&mut self, world: &mut World) -> std::result::Result<(), Interrupt> {
        if self.replay.is_some() { Ok(()) } else { self.channel.calling(world) }
    }

    fn returned(&mut self, world: &mut World) -> std::result::Result<(), Interrupt> {
        if self.replay.is_some() { Ok(()) } else { self.channel.returned(world) }
    }

    fn snapshot(&mut self, snapshot: Option<(Bytes, Position)>) {
        Source::snapshot(&mut self.channel, snapshot);
    }
}
