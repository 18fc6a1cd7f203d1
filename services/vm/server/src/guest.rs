//! A guest on a thread of its own: its calls go to its world, and the world's needs to a [`Source`].

use std::thread::{self, JoinHandle};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use synod_vm_core::format1::StoredWorld;
use synod_vm_core::{Dialect, Ending, Errno, Function, Need, Outcome, Position, Step, World};

use crate::engine::{Instance, Program};
use crate::snapshot::{Frozen, Snapshot};
use crate::{Error, Image, Result};

/// Maximum size of a guest's stack. Equal in every replica, so that all overflow at the same call.
pub(crate) const STACK_BYTES: usize = 2 << 20;

/// The supplier of a guest's entries and consumer of its outputs.
pub(crate) trait Source: Send {
    /// Blocks until the world has consumed an entry.
    fn serve(&mut self, world: &mut World, need: Need) -> std::result::Result<(), Interrupt>;

    /// Called before each call. A guest that computes may need no entry for a long time, so this is
    /// a second place for a snapshot.
    fn calling(&mut self, _: &mut World) -> std::result::Result<(), Interrupt> {
        Ok(())
    }

    /// Called after a call has returned, or after the guest's final outputs.
    fn returned(&mut self, world: &mut World) -> std::result::Result<(), Interrupt>;

    /// Receives the snapshot that the source requested.
    fn snapshot(&mut self, _: Option<(Bytes, Position)>) {}
}

/// The reason why a guest stopped running.
#[derive(Debug)]
pub(crate) enum Interrupt {
    Ended(Ending),
    /// The source wants a snapshot; the guest continues after it.
    Snapshot,
    /// The source has no more entries, or has reached its limit.
    Break,
    Failed(Error),
}

/// The target of a guest's WASI calls.
pub(crate) struct Host {
    world: World,
    source: Box<dyn Source>,
}

impl Host {
    #[cfg_attr(not(feature = "engine"), expect(dead_code, reason = "only guests call"))]
    pub(crate) fn call(
        &mut self,
        dialect: Dialect,
        function: Function,
        args: &[u64],
        memory: &mut [u8],
    ) -> std::result::Result<Errno, Interrupt> {
        self.source.calling(&mut self.world)?;
        loop {
            match self.world.call(dialect, function, args, memory) {
                Step::Return(errno) => {
                    return self.source.returned(&mut self.world).map(|()| errno);
                }
                Step::Need(need) => self.source.serve(&mut self.world, need)?,
                Step::End(ending) => return Err(Interrupt::Ended(ending)),
            }
        }
    }

    fn finish(
        &mut self,
        ending: &Ending,
        memory: &[u8],
    ) -> std::result::Result<Outcome, Interrupt> {
        loop {
            let need = match self.world.finish(ending, memory) {
                Ok(outcome) => {
                    // The guest has finished, so an interrupt is ignored.
                    self.source.returned(&mut self.world).ok();
                    break Ok(outcome);
                }
                Err(need) => need,
            };
            match self.source.serve(&mut self.world, need) {
                Ok(()) => {}
                Err(Interrupt::Snapshot) => self.source.snapshot(None),
                Err(interrupt) => break Err(interrupt),
            }
        }
    }
}

/// A guest that has not begun to run.
pub(crate) struct Guest {
    pub(crate) world: World,
    frozen: Option<Frozen>,
}

/// The final state of a guest that has stopped.
pub(crate) struct FinalState<'a> {
    pub(crate) world: &'a World,
    pub(crate) memory: &'a [u8],
    /// `None` if the source interrupted the guest.
    pub(crate) outcome: Option<Outcome>,
}

impl Guest {
    pub(crate) fn new(image: &Image, snapshot: Option<&Bytes>) -> Result<Self> {
        match snapshot {
            Some(snapshot) => Self::restore::<World>(snapshot),
            None => Ok(Self { world: World::new(&image.setup), frozen: None }),
        }
    }

    /// The guest of a log of [format 1](synod_vm_core::format1).
    pub(crate) fn of_format_1(image: &Image, snapshot: Option<&Bytes>) -> Result<Self> {
        match snapshot {
            Some(snapshot) => Self::restore::<StoredWorld>(snapshot),
            None => Ok(Self { world: World::of_format_1(&image.setup), frozen: None }),
        }
    }

    fn restore<W: DeserializeOwned + Into<World>>(snapshot: &Bytes) -> Result<Self> {
        let snapshot = synod_codec::decode::<Snapshot<W>>(snapshot);
        let Snapshot { world, frozen } =
            snapshot.map_err(|error| Error::File(format!("cannot decode a snapshot: {error}")))?;
        Ok(Self { world: world.into(), frozen: Some(frozen) })
    }

    /// Runs the guest to its end on a new thread, and passes its final state to `then`.
    pub(crate) fn spawn<T: Send + 'static>(
        self,
        program: Program,
        source: impl Source + 'static,
        then: impl FnOnce(Result<FinalState<'_>>) -> T + Send + 'static,
    ) -> Result<JoinHandle<T>> {
        let Self { world, frozen } = self;
        let host = Host { world, source: Box::new(source) };
        let run = move || match program.instantiate(host) {
            Ok(mut instance) => then(run(&mut instance, frozen)),
            Err(error) => then(Err(error)),
        };
        let thread =
            thread::Builder::new().name("guest".into()).stack_size(4 * STACK_BYTES).spawn(run);
        thread.map_err(|error| Error::Halted(format!("cannot start a thread: {error}")))
    }
}

fn run(instance: &mut Instance, mut frozen: Option<Frozen>) -> Result<FinalState<'_>> {
    let interrupt = loop {
        match instance.run(frozen.take())? {
            (Interrupt::Snapshot, Some(taken)) => {
                let (Host { world, source }, _) = instance.parts();
                let (snapshot, mut bytes) =
                    (Snapshot { world: &*world, frozen: taken }, Vec::new());
                synod_codec::encode(&snapshot, &mut bytes);
                source.snapshot(Some((bytes.into(), world.position())));
                frozen = Some(snapshot.frozen);
            }
            (interrupt, _) => break interrupt,
        }
    };
    let (host, memory) = instance.parts();
    let ended = match interrupt {
        Interrupt::Ended(ending) => host.finish(&ending, memory),
        other => Err(other),
    };
    match ended {
        Err(Interrupt::Failed(error)) => Err(error),
        ended => Ok(FinalState { world: &host.world, memory, outcome: ended.ok() }),
    }
}
