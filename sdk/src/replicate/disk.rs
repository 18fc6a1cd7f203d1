//! Drives a [`DiskService`]: forms its batches, and keeps the sessions in its rows.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use synod_codec::decode;
use synod_consensus::Index;
use synod_io::sync::lock;

use super::description::Programs;
use super::encoding::{Mismatch, postcard};
use super::machine::{Answer, Answered, Machine, Program, State, Unanswered};
use super::messages::{Encoded, Types, read_query};
use super::sessions::{Session, Sessions};
use super::{DiskService, Progress};

/// The row with the table of programs. The other rows are sessions, whose ids begin at 1.
const PROGRAMS_ROW: u64 = 0;
/// Size of the entries and rows at which a batch ends, although more entries wait.
const BATCH_BYTES: usize = 4 << 20;

pub(super) type Open = fn(&Path) -> io::Result<Box<dyn AnyDisk>>;
pub(crate) type Job = Box<dyn FnOnce() -> Answered + Send>;

/// A [`DiskService`] whose requests and results are encoded.
pub(super) trait AnyDisk: Send {
    fn progress(&self) -> io::Result<Progress>;
    fn apply(
        &mut self,
        types: Types<'_>,
        command: &Encoded,
    ) -> Result<io::Result<Option<Bytes>>, Mismatch>;
    fn commit(&mut self, progress: &Progress) -> io::Result<()>;
    fn sync(&mut self) -> io::Result<()>;
    fn view(&mut self) -> io::Result<Box<dyn AnyView>>;
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()>;
}

pub(crate) trait AnyView: Send {
    fn read(self: Box<Self>, types: Types<'_>, query: &[u8]) -> Answered;
    fn snapshot(self: Box<Self>) -> io::Result<Box<dyn Read>>;
}

struct Typed<S>(S);
struct View<S: DiskService>(S::View);

pub(super) fn open<S: DiskService>(dir: &Path) -> io::Result<Box<dyn AnyDisk>> {
    Ok(Box::new(Typed(S::open(dir)?)))
}

impl<S: DiskService> AnyDisk for Typed<S> {
    fn progress(&self) -> io::Result<Progress> {
        self.0.progress()
    }

    fn apply(
        &mut self,
        types: Types<'_>,
        command: &Encoded,
    ) -> Result<io::Result<Option<Bytes>>, Mismatch> {
        let response = self.0.apply(types.command::<S>(command)?);
        Ok(response.map(|response| types.response(&response, command)))
    }

    fn commit(&mut self, progress: &Progress) -> io::Result<()> {
        self.0.commit(progress)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.0.sync()
    }

    fn view(&mut self) -> io::Result<Box<dyn AnyView>> {
        Ok(Box::new(View::<S>(self.0.view()?)))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.0.restore(snapshot)
    }
}

impl<S: DiskService> AnyView for View<S> {
    fn read(self: Box<Self>, types: Types<'_>, query: &[u8]) -> Answered {
        let answer = S::read(self.0, read_query(query)?).map_err(|error| unreadable(&error))?;
        Ok(types.answer(&answer))
    }

    fn snapshot(self: Box<Self>) -> io::Result<Box<dyn Read>> {
        Ok(Box::new(S::snapshot(self.0)?))
    }
}

fn unreadable(error: &io::Error) -> Unanswered {
    Unanswered::Unavailable(format!("the state cannot be read: {error}"))
}

/// A handle of the open service. Only the apply thread uses it while the node runs.
#[derive(Clone)]
pub(crate) struct Disk {
    inner: Arc<Mutex<Inner>>,
    program: Arc<Program>,
}

struct Inner {
    /// Absent once the node has stopped, or the service has failed.
    service: Option<Box<dyn AnyDisk>>,
    dir: PathBuf,
    /// The last index of the current batch, and its changed rows.
    batch: Progress,
    /// The size of that batch. Zero if there is none.
    batch_bytes: usize,
    /// The index of the snapshot that is about to be restored.
    awaited: Index,
}

impl Inner {
    /// Calls the service. After an error or a panic it is dropped, so that no half batch is ever committed.
    fn call<T>(
        &mut self,
        work: impl FnOnce(&mut dyn AnyDisk, &Progress) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut service = self.service.take().ok_or_else(|| io::Error::other("it is closed"))?;
        let result = work(&mut *service, &self.batch)?;
        self.service = Some(service);
        Ok(result)
    }

    fn commit(&mut self) -> io::Result<()> {
        if self.batch_bytes > 0 {
            self.call(|service, batch| service.commit(batch))?;
            self.batch.rows.clear();
            self.batch_bytes = 0;
        }
        Ok(())
    }

    /// Extends the batch to `index`, over entries that have no command.
    fn commit_up_to(&mut self, index: Index) -> io::Result<()> {
        if index.0 > self.batch.applied {
            self.batch.applied = index.0;
            self.batch_bytes += 1;
        }
        self.commit()
    }

    fn set_row(&mut self, key: u64, value: Vec<u8>) {
        self.batch_bytes += value.len();
        self.batch.rows.insert(key, value);
    }
}

impl Disk {
    pub(super) fn open(open: Open, dir: PathBuf, program: Arc<Program>) -> io::Result<Machine> {
        let service = Some(open(&dir)?);
        let inner = Inner {
            service,
            dir,
            batch: Progress::default(),
            batch_bytes: 0,
            awaited: Index::ZERO,
        };
        Self { inner: Arc::new(Mutex::new(inner)), program }.load()
    }

    /// A machine with the sessions that the service has stored.
    fn load(&self) -> io::Result<Machine> {
        let inner = &mut *lock(&self.inner);
        let Progress { applied, mut rows } = inner.call(|service, _| service.progress())?;
        inner.batch = Progress { applied, ..Progress::default() };
        inner.batch_bytes = 0;

        let changed =
            |error| io::Error::other(format!("a row of its progress has changed: {error}"));
        rows.retain(|_, row| !row.is_empty());
        let programs =
            rows.remove(&PROGRAMS_ROW).map(|row| decode(&row)).transpose().map_err(changed)?;
        let sessions =
            rows.into_iter().map(|(id, row)| Ok((Index(id), decode(&row).map_err(changed)?)));
        let sessions = Sessions::of(sessions.collect::<io::Result<Vec<_>>>()?);
        let empty = Machine::new(State::Disk(self.clone()), self.program.clone());
        Ok(Machine { sessions, programs, ..empty })
    }

    /// Lets the next node of this process open the service.
    pub(super) fn close(&self) {
        lock(&self.inner).service = None;
    }

    pub(super) fn applied(&self) -> Index {
        Index(lock(&self.inner).batch.applied)
    }

    /// Runs a step without which the node cannot continue.
    fn must<T>(&self, step: impl FnOnce(&mut Inner) -> io::Result<T>) -> T {
        let mut inner = lock(&self.inner);
        let result = step(&mut inner);
        let result = result
            .map_err(|error| format!("the state in {} has failed: {error}", inner.dir.display()));
        drop(inner);
        result.unwrap_or_else(|why| self.program.stop(why))
    }

    /// Adds an entry to the batch, unless the state has it already.
    pub(super) fn begin(&self, index: Index, size_bytes: usize) -> bool {
        self.must(|inner| {
            if index.0 <= inner.batch.applied {
                return Ok(false);
            }
            if inner.batch_bytes >= BATCH_BYTES {
                inner.commit()?;
            }
            inner.batch.applied = index.0;
            inner.batch_bytes += 1 + size_bytes;
            Ok(true)
        })
    }

    pub(super) fn apply(
        &self,
        types: Types<'_>,
        command: &Encoded,
    ) -> Result<Option<Bytes>, Mismatch> {
        self.must(|inner| {
            inner.call(|service, _| {
                service.apply(types, command).map_or_else(|why| Ok(Err(why)), |done| done.map(Ok))
            })
        })
    }

    pub(super) fn set_session(&self, id: Index, session: Option<&Session>) {
        lock(&self.inner).set_row(id.0, session.map(postcard).unwrap_or_default().into());
    }

    pub(super) fn set_programs(&self, programs: &Programs) {
        lock(&self.inner).set_row(PROGRAMS_ROW, postcard(programs).into());
    }

    pub(super) fn commit(&self) {
        self.must(Inner::commit);
    }

    pub(super) fn persist(&self, index: Index) {
        self.must(|inner| {
            inner.commit_up_to(index)?;
            inner.call(|service, _| service.sync())
        });
    }

    /// A failed commit closes the service, so the commit after this work stops the node.
    pub(super) fn view(&self) -> io::Result<Box<dyn AnyView>> {
        self.commit();
        lock(&self.inner).service.as_mut().ok_or_else(|| io::Error::other("it is closed"))?.view()
    }

    pub(super) fn read(&self, programs: Option<Arc<Programs>>, query: Bytes) -> Answer {
        let program = self.program.clone();
        match self.view() {
            Ok(view) => Answer::Later(Box::new(move || {
                program.run_query(|| view.read(program.types(programs.as_deref()), &query))
            })),
            Err(error) => Answer::Ready(Err(unreadable(&error))),
        }
    }

    /// Whether the state has all entries of the snapshot at `index`. If not, that snapshot is restored next.
    pub(super) fn resume(&self, index: Index) -> bool {
        let inner = &mut *lock(&self.inner);
        inner.awaited = index;
        index.0 <= inner.batch.applied
    }

    /// The reason why an empty snapshot cannot be restored.
    pub(super) fn lost_entries(&self) -> String {
        let Inner { dir, batch, awaited, .. } = &*lock(&self.inner);
        format!(
            "the state in {} ends at entry {}, although it was durable up to {awaited}; remove this member, \
             and add it with an empty directory",
            dir.display(),
            batch.applied
        )
    }

    pub(super) fn restore(&self, snapshot: &mut dyn Read) -> io::Result<Machine> {
        let mut inner = lock(&self.inner);
        inner.commit()?;
        inner.call(|service, _| service.restore(snapshot))?;
        drop(inner);
        let machine = self.load()?;

        // The last entries of the snapshot may have no command. A restart would restore it again.
        let mut inner = lock(&self.inner);
        let index = inner.awaited;
        inner.commit_up_to(index).map(|()| machine)
    }
}
