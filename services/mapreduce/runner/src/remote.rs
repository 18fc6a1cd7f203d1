//! Input and output in synod's file system, named `synod://HOST:PORT/PATH`. Every call here blocks.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex, OnceLock};
use std::time::{Duration, Instant};

use synod_fs_client::{Change, Chunk, Client, Error, File, Layout, Options, Path, Refusal};
use synod_tls::Connector;
use tokio::runtime::{Builder, Runtime};

use crate::input::pattern::Hidden;

const SCHEME: &str = "synod://";
/// Size of the first read, small for callers that only look for a line end. Reads double up to
/// `PIECE_BYTES`.
const FIRST_READ_BYTES: u64 = 64 << 10;
const PIECE_BYTES: u64 = 8 << 20;
const SPLIT_BYTES: u64 = 32 << 20;
/// Time for which the tasks of one process rely on what they have learned about an input file. Each
/// question to the file system's master costs a small task as much as its work.
pub(crate) const RECENT: Duration = Duration::from_secs(2);

static RUNTIME: LazyLock<io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_current_thread().enable_all().build());
/// Clients by address. A cached client knows the other nodes if that node dies.
static CLIENTS: Mutex<BTreeMap<String, Client>> = Mutex::new(BTreeMap::new());

static FIND_NODES: OnceLock<FindNodes> = OnceLock::new();

type FindNodes = fn(&str) -> Result<Vec<String>, String>;

/// Sets the function that turns the `HOSTS` of `synod://HOSTS/PATH`, which may be empty, into
/// addresses. By default they are split at commas. Call it in workers too.
pub fn find_nodes_with(find: FindNodes) {
    FIND_NODES.get_or_init(|| find);
}

/// For each input from elsewhere, the path of its copy in the file system.
type Copies = BTreeMap<PathBuf, String>;

/// In a cluster's worker: the client for all paths, and the copies of inputs from elsewhere.
static MOUNTED: Mutex<Option<(Client, Copies)>> = Mutex::new(None);

/// Makes `client` serve all paths of this process, and reads each key of `copies` from its value.
pub(crate) fn mount(client: Client, copies: Copies) {
    *synod_io::sync::lock(&MOUNTED) = Some((client, copies));
}

/// Makes `client` serve the paths that name no host.
pub(crate) fn set_default(client: Client) {
    synod_io::sync::lock(&CLIENTS).insert(String::new(), client);
}

tokio::task_local! {
    static SCOPED: Scope;
}

/// The connector and the clients of one cluster's jobs, which replace those of the process.
#[derive(Clone)]
pub(crate) struct Scope {
    connector: Connector,
    /// Clients by the hosts in a path.
    clients: Arc<Mutex<BTreeMap<String, Client>>>,
}

impl Scope {
    /// A scope in which `default` serves the paths that name no host.
    pub(crate) fn new(connector: Connector, default: Client) -> Self {
        let mut clients = BTreeMap::new();
        clients.insert(String::new(), default);
        Self { connector, clients: Arc::new(Mutex::new(clients)) }
    }

    /// Applies the scope to `work`. Threads that `work` starts must enter it themselves.
    pub(crate) fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        SCOPED.sync_scope(self.clone(), || self.connector.clone().sync_scope(work))
    }
}

/// Runs a future on the runtime of all clients.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> io::Result<T> {
    let runtime = RUNTIME.as_ref().map_err(io::Error::other)?;
    Ok(synod_io::task::block_on(runtime, future))
}

pub(crate) fn wait<T>(request: impl Future<Output = Result<T, Error>>) -> io::Result<T> {
    block_on(request)?.map_err(io::Error::other)
}

/// A file or directory in the file system.
pub(crate) struct Remote<'a> {
    /// Addresses of nodes, with commas between them.
    pub(crate) nodes: &'a str,
    pub(crate) path: Cow<'a, str>,
}

impl<'a> Remote<'a> {
    /// `None` if the name is that of a local file.
    pub(crate) fn named(name: &'a std::path::Path) -> Option<Self> {
        if let Some((_, copies)) = &*synod_io::sync::lock(&MOUNTED)
            && let Some(path) = copies.get(name)
        {
            return Some(Self { nodes: "", path: path.clone().into() });
        }
        let rest = name.to_str()?.strip_prefix(SCHEME)?;
        let (nodes, path) = rest.find('/').map_or((rest, "/"), |slash| rest.split_at(slash));
        Some(Self { nodes, path: path.into() })
    }

    pub(crate) fn resolve(&self) -> io::Result<(Client, Path)> {
        if let Some((client, _)) = &*synod_io::sync::lock(&MOUNTED) {
            return Ok((client.clone(), self.path.parse().map_err(io::Error::other)?));
        }
        let scoped = SCOPED.try_with(|scope| scope.clients.clone()).ok();
        let mut clients = synod_io::sync::lock(scoped.as_deref().unwrap_or(&CLIENTS));
        if !clients.contains_key(self.nodes) {
            let addresses = match FIND_NODES.get() {
                Some(find) => find(self.nodes).map_err(io::Error::other)?,
                None => self.nodes.split_terminator(',').map(str::to_owned).collect(),
            };
            clients.insert(self.nodes.into(), Client::new(addresses, Options::default()));
        }
        let client = &clients[self.nodes];
        Ok((client.clone(), self.path.parse().map_err(io::Error::other)?))
    }

    /// The files at or below this path, sorted by name.
    pub(crate) fn files(&self, hidden: Hidden) -> io::Result<Vec<PathBuf>> {
        let (client, root) = self.resolve()?;
        wait(async {
            let (mut stack, mut files) = (vec![(client.status(&root).await?, root)], Vec::new());
            while let Some((status, path)) = stack.pop() {
                if !status.is_directory() {
                    files.push(format!("{SCHEME}{}{path}", self.nodes).into());
                    continue;
                }
                let entries = client.list(&path).await?.into_iter().rev();
                for (name, status) in entries.filter(|(name, _)| !hidden.covers(OsStr::new(name))) {
                    stack.push((status, path.join(&name)?));
                }
            }
            Ok(files)
        })
    }

    pub(crate) fn status(&self) -> io::Result<synod_fs_client::Status> {
        let (client, path) = self.resolve()?;
        wait(client.status(&path))
    }

    pub(crate) fn open(&self) -> io::Result<RemoteFile> {
        let (client, path) = self.resolve()?;
        wait(client.open(&path)).map(RemoteFile::new)
    }

    /// Like `open`. In a cluster's worker, the length may be that of the [`RECENT`] past.
    pub(crate) fn open_recent(&self) -> io::Result<RemoteFile> {
        static LATEST: Mutex<Option<(String, RemoteFile, Instant)>> = Mutex::new(None);

        // Elsewhere, one path may name files of several clusters.
        if synod_io::sync::lock(&MOUNTED).is_none() {
            return self.open();
        }
        let mut latest = synod_io::sync::lock(&LATEST);
        let (_, file, _) = match &mut *latest {
            Some(found) if found.0 == self.path && found.2.elapsed() < RECENT => found,
            latest => latest.insert((self.path.to_string(), self.open()?, Instant::now())),
        };
        Ok(RemoteFile { chunks: file.chunks.clone(), ..RemoteFile::new(file.file.clone()) })
    }

    /// Fails unless the name is free, in a directory that exists.
    pub(crate) fn check_vacant(&self) -> io::Result<()> {
        let (client, path) = self.resolve()?;
        match (wait(client.find(&path))?, wait(client.find(&path.parent()))?) {
            (Some(_), _) => Err(io::Error::other(Refusal::Exists)),
            (None, Some(parent)) if parent.is_directory() => Ok(()),
            (None, _) => Err(io::Error::other(format!("there is no directory {}", path.parent()))),
        }
    }

    /// Uploads local files into a new directory, which appears atomically. `marker` is the name of
    /// an empty file to add.
    pub(crate) fn publish(
        &self,
        parts: &[(&std::path::Path, String)],
        marker: Option<&str>,
    ) -> io::Result<()> {
        let (client, to) = self.resolve()?;
        let draft = to
            .parent()
            .join(&format!(".job-{:016x}", synod_io::random::u64()))
            .map_err(io::Error::other)?;
        wait(client.make_directory(&draft))?;
        let create = |name: &str| {
            wait(client.create(&draft.join(name).map_err(io::Error::other)?, Layout::default()))
        };
        let uploaded = parts
            .iter()
            .try_for_each(|(local, name)| upload(&std::fs::File::open(local)?, &create(name)?));
        let published = uploaded
            .and_then(|()| marker.map(create).transpose().map(drop))
            .and_then(|()| wait(client.change(&draft, Change::Rename { to, replace: false })));
        if published.is_err() {
            // The first failure is the one to report.
            wait(client.change(&draft, Change::Delete { recursive: true })).ok();
        }
        published
    }
}

fn upload(from: &std::fs::File, to: &File) -> io::Result<()> {
    let mut writer = to.clone().packing().writer(0);
    loop {
        let mut piece = Vec::new();
        if from.take(PIECE_BYTES).read_to_end(&mut piece)? == 0 {
            return wait(writer.finish());
        }
        wait(writer.write(piece.into()))?;
    }
}

/// An open file, read through a window.
pub(crate) struct RemoteFile {
    file: File,
    /// The first page of the file's chunks, once it is known.
    chunks: Arc<OnceLock<BTreeMap<u32, Chunk>>>,
    window: io::Cursor<Vec<u8>>,
    /// The file offset of the window.
    start: u64,
}

impl RemoteFile {
    pub(crate) fn new(file: File) -> Self {
        Self { file, chunks: Arc::default(), window: io::Cursor::default(), start: 0 }
    }

    async fn read_range(&self, range: Range<u64>) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        if range.start >= self.file.length() {
            return Ok(bytes);
        }
        if self.chunks.get().is_none() {
            let page = self.file.page(0).await?;
            self.chunks.get_or_init(|| page);
        }
        // The reader asks again for a chunk that has moved, or that lies beyond this page.
        let mut reader = self.file.reader_of(self.chunks.get().cloned().unwrap_or_default(), range);
        while let Some(piece) = reader.next().await? {
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes)
    }
}

impl Read for RemoteFile {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let length = self.window.get_ref().len() as u64;
        if self.window.position() == length {
            let start = self.start + length;
            // A split usually ends with the first line after a multiple of `unit`, so the window
            // stops there and begins small again.
            let unit = u64::from(self.file.layout().chunk_bytes).min(SPLIT_BYTES);
            let (offset, wanted) =
                (start % unit, (2 * length).clamp(FIRST_READ_BYTES, PIECE_BYTES));
            let is_at_border = offset == 0 && unit > PIECE_BYTES;
            let room = if unit > PIECE_BYTES { unit - offset } else { wanted };
            let end = start.saturating_add(if is_at_border {
                FIRST_READ_BYTES
            } else {
                wanted.min(room)
            });
            (self.window, self.start) =
                (io::Cursor::new(wait(self.read_range(start..end))?), start);
        }
        self.window.read(out)
    }
}

impl Seek for RemoteFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let (base, offset) = match to {
            SeekFrom::Start(offset) => (offset, 0),
            SeekFrom::End(offset) => (self.file.length(), offset),
            SeekFrom::Current(offset) => (self.start + self.window.position(), offset),
        };
        let position = base.checked_add_signed(offset).ok_or(io::ErrorKind::InvalidInput)?;
        // A small split lies within the window that the search for its first line has read.
        let window = self.start..self.start + self.window.get_ref().len() as u64;
        if window.contains(&position) {
            self.window.set_position(position - self.start);
        } else {
            (self.start, self.window) = (position, io::Cursor::default());
        }
        Ok(position)
    }
}
