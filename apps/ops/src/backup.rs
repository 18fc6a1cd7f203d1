//! `synod backup`: fetches a backup from a node, and verifies it during the transfer.
//!
//! Any node's backup holds all acknowledged writes, so the choice of node only affects load.
//! Followers are preferred, and if a node fails, the next is tried. The services that the node
//! leaves out are then [copied](crate::external) and appended.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::note;
use synod_cli::target::Target;
use synod_http::backup::external::{Sink, Transfer};
use synod_http::backup::format::{Decoder, Encoder, Manifest, Missing};
use synod_net::http::StatusCode;

use crate::args::{BackupArgs, node_timeout};
use crate::destination::Destination;
use crate::external::ServiceCopy;
use crate::http::{failure_reason, get};
use crate::saved::{self, Saved};
use crate::survey::{Node, Survey};

/// Pause after all nodes were tried without success.
const PAUSE: Duration = Duration::from_millis(200);
/// Maximum number of interrupted transfers.
const MAX_BROKEN: u32 = 3;

pub(crate) async fn take(args: &BackupArgs) -> Result<Exit> {
    let (path, json) = (&*args.file, args.nodes.json);
    let is_piped = path == Path::new("-");
    if is_piped && (json || io::stdout().is_terminal()) {
        let what = "`-` writes the backup to standard output, so it cannot be used with a terminal or with \
                    --json; nothing was changed";
        return Err(Failure::usage(what));
    }
    // Only a file must be cleared away; a write to a pipe may block, and then a signal must still end the program.
    let stop = (!is_piped).then(Stop::listen).transpose()?;
    let asked = async {
        match stop {
            Some(mut stop) => stop.requested().await,
            None => std::future::pending().await,
        }
    };
    let mut out = Destination::open(path, is_piped).map_err(|error| unwritten(path, &error))?;
    let mut transfers = Vec::new();
    let saved = tokio::select! {
        saved = save(args, &mut out, &mut transfers) => saved,
        () = asked => Err(not_taken("the command was interrupted")),
    };
    for transfer in transfers {
        transfer.release().await.unwrap_or_else(|why| note!("{why}"));
    }
    let saved = saved?;
    let is_complete = saved.missing.is_empty();
    if is_complete && !is_piped {
        set_aside(path, &saved.manifest).map_err(|error| unwritten(path, &error))?;
    }
    let name = out.keep(path, is_complete).map_err(|error| unwritten(path, &error))?;
    let word = if is_complete { "saved" } else { "INCOMPLETE" };
    match is_piped {
        true => saved.lines(word).iter().for_each(|line| note!("{line}")),
        false => saved.print(word, json),
    }
    if name != path {
        note!("{} is unchanged; the incomplete backup is in {}", path.display(), name.display());
    }
    Ok(if is_complete { Exit::Done } else { Exit::Unknown })
}

/// Renames the backup at `path` if the `new` one does not supersede it: the old one has a service
/// more, or is of another cluster, as after `synod recover`. It may hold the last copy of some data.
fn set_aside(path: &Path, new: &Manifest) -> io::Result<()> {
    let Some(old) = saved::manifest(path) else { return Ok(()) };
    if old.cluster == new.cluster && old.copied.iter().all(|name| new.copied.contains(name)) {
        return Ok(());
    }
    let mut kept = path.to_owned();
    kept.as_mut_os_string().push(format!(".{}", old.taken_ms));
    std::fs::rename(path, &kept)?;
    note!("the earlier backup may hold data that this one lacks; it is now {}", kept.display());
    Ok(())
}

pub(crate) fn verify(args: &BackupArgs) -> Result<Exit> {
    let saved = saved::read(&args.file, drop)?;
    let (word, exit) =
        if saved.missing.is_empty() { ("whole", Exit::Done) } else { ("INCOMPLETE", Exit::No) };
    saved.print(word, args.nodes.json);
    Ok(exit)
}

/// Writes all of a backup: what a node sends, then the copies, then the end. The caller releases the
/// `transfers`, also if this is cancelled.
async fn save(
    args: &BackupArgs,
    out: &mut Destination,
    transfers: &mut Vec<Box<dyn Transfer>>,
) -> Result<Saved> {
    let target = args.nodes.target()?;
    let (mut draft, survey) = fetch_with_retries(args, &target, out).await?;
    let (manifest, mut missing) = (draft.manifest.clone(), Vec::new());
    let mut copies: Vec<_> =
        manifest.copied.iter().filter_map(|name| ServiceCopy::named(name)).collect();
    for (index, copy) in (manifest.services.len()..).zip(&mut copies) {
        transfers.push(copy.connect(&target, &survey));
        let (name, transfer) = (copy.name, transfers.last().expect("one was just added"));
        let mut sink =
            CopySink { draft: &mut draft, out, index, copy, missing: &mut missing, failure: None };
        let saved = transfer.save(&mut sink).await;
        if let Some(error) = sink.failure {
            return Err(unwritten(&args.file, &error));
        }
        saved
            .map_err(|why| not_taken(&format!("{name}: {why} (--without {name} leaves it out)")))?;
    }
    let size_bytes = draft.end(out).map_err(|error| unwritten(&args.file, &error))?;
    Ok(Saved { manifest, copies, missing, size_bytes })
}

/// Adds one service's copy to a backup.
struct CopySink<'a> {
    draft: &'a mut Draft,
    out: &'a mut Destination,
    /// The service's place in the manifest.
    index: usize,
    copy: &'a mut ServiceCopy,
    missing: &'a mut Vec<Missing>,
    /// Set if the destination failed, rather than the service.
    failure: Option<io::Error>,
}

impl Sink for CopySink<'_> {
    fn chunk(&mut self, chunk: &[u8]) -> std::result::Result<(), String> {
        self.copy.count(chunk)?;
        let added = self.draft.add(self.index, chunk, self.out);
        added.map_err(|error| self.failure.insert(error).to_string())
    }

    fn missing(&mut self, name: &str, why: &str) -> std::result::Result<(), String> {
        let missing = Missing::new(self.copy.name, name, why);
        let frame = self.draft.encoder.missing(&missing);
        self.missing.push(missing);
        let written = write(&frame, self.out, &self.draft.progress);
        written.map_err(|error| self.failure.insert(error).to_string())
    }
}

/// Tries the nodes in turn until one has sent a whole backup, or none has sent anything within the
/// timeout.
async fn fetch_with_retries(
    args: &BackupArgs,
    target: &Target,
    out: &mut Destination,
) -> Result<(Draft, Survey)> {
    let (mut deadline, mut broken) = (Instant::now() + node_timeout(target), 0);
    loop {
        let survey = Survey::of(target).await?;
        let mut whys = Vec::new();
        for node in candidates(&survey, args.node)? {
            let mut decoder = Decoder::default();
            let why = match fetch(target, node, &args.without, &mut decoder, out).await {
                Ok(draft) => {
                    match survey.services().iter().copied().find(|name| !draft.names(name)) {
                        Some(service) => format!("its backup lacks the service {service}"),
                        None => return Ok((draft, survey)),
                    }
                }
                Err(FetchError::Denied(why)) => return Err(Failure::new(Exit::NotDone, why)),
                Err(FetchError::Node(why)) => why,
                Err(FetchError::Refused(why)) => return Err(not_taken(&why)),
                Err(FetchError::Out(error)) => return Err(unwritten(&args.file, &error)),
            };
            let why = format!("node {}: {why}", node.status.node);
            if decoder.size_bytes() > 0 {
                (deadline, broken) = (Instant::now() + node_timeout(target), broken + 1);
                let is_cleared = out.clear().map_err(|error| unwritten(&args.file, &error))?;
                if !is_cleared || broken == MAX_BROKEN {
                    return Err(not_taken(&why));
                }
                note!("{why}; starting again");
            }
            whys.push(why);
        }
        if Instant::now() >= deadline {
            return Err(not_taken(&whys.join("; ")));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The usable nodes, best first. A node that does not host every service is excluded, because its
/// backup would silently lack one.
fn candidates(survey: &Survey, wanted: Option<u64>) -> Result<Vec<&Node>> {
    let mut nodes: Vec<_> = survey.nodes.iter().collect();
    nodes.retain(|node| wanted.is_none_or(|wanted| wanted == node.status.node));
    if let Some(wanted) = wanted.filter(|_| nodes.is_empty()) {
        return Err(Failure::unreachable(format!("no node {wanted} answers")));
    }
    let services = survey.services();
    nodes.retain(|node| node.status.services.len() == services.len());
    nodes.sort_by_key(|node| (node.status.reason.is_some(), node.status.role == "leader"));
    if nodes.is_empty() {
        let services = Vec::from_iter(services).join(", ");
        return Err(not_taken(&format!("no available node hosts all of {services}")));
    }
    Ok(nodes)
}

/// The side of a transfer that failed.
enum FetchError {
    Node(String),
    /// The cluster must not be backed up now. Every node would refuse.
    Refused(String),
    /// The user may not take backups.
    Denied(String),
    Out(io::Error),
}

async fn fetch(
    target: &Target,
    node: &Node,
    without: &[String],
    decoder: &mut Decoder,
    out: &mut Destination,
) -> std::result::Result<Draft, FetchError> {
    let flawed = |flaw| FetchError::Node(format!("invalid response: {flaw}"));
    let node_failed = |error: synod_net::Error| FetchError::Node(error.reason);
    let mut response = get(target, &node.address, "/backup").await.map_err(node_failed)?;
    let status = response.status();
    if !status.is_success() {
        let why = failure_reason(response, "/backup").await;
        return Err(match status {
            StatusCode::CONFLICT => FetchError::Refused(why),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                FetchError::Denied(format!("{why}; nothing was changed"))
            }
            _ => FetchError::Node(why),
        });
    }
    let mut draft = None;
    while let Some(bytes) = response.chunk().await.map_err(node_failed)? {
        decoder.feed(&bytes);
        loop {
            let chunk = decoder.chunk().map_err(flawed)?;
            if let (None, Some(manifest)) = (&draft, decoder.manifest()) {
                draft =
                    Some(Draft::begin(manifest.clone(), without, out).map_err(FetchError::Out)?);
            }
            let (Some(draft), Some((service, chunk))) = (&mut draft, chunk) else { break };
            draft.add(service, &chunk, out).map_err(FetchError::Out)?;
        }
    }
    decoder.end().map(|_| draft.expect("a whole backup has a manifest")).map_err(flawed)
}

/// A backup that is being written.
struct Draft {
    manifest: Manifest,
    encoder: Encoder,
    /// Counts the bytes.
    progress: ProgressBar,
}

impl Draft {
    /// Begins with the manifest of a node, and takes on what that leaves out.
    fn begin(
        mut manifest: Manifest,
        without: &[String],
        out: &mut Destination,
    ) -> io::Result<Self> {
        let copied = manifest.left_out.extract_if(.., |service| {
            ServiceCopy::named(&service.name).is_some() && !without.contains(&service.name)
        });
        manifest.copied = copied.map(|service| service.name).collect();
        let (encoder, head) = Encoder::new(&manifest);
        let style = ProgressStyle::with_template("{bytes} at {bytes_per_sec}");
        let progress = ProgressBar::no_length().with_style(style.expect("the template is right"));
        write(&head, out, &progress)?;
        Ok(Self { manifest, encoder, progress })
    }

    /// Whether the manifest lists this service, as included or as left out.
    fn names(&self, service: &str) -> bool {
        let Manifest { services, copied, left_out, .. } = &self.manifest;
        let names = services
            .iter()
            .map(|service| &service.name)
            .chain(left_out.iter().map(|service| &service.name));
        names.chain(copied).any(|name| name == service)
    }

    fn add(&mut self, service: usize, chunk: &[u8], out: &mut Destination) -> io::Result<()> {
        write(&self.encoder.chunk(service as u32, chunk), out, &self.progress)
    }

    /// Finishes the backup and returns its size in bytes.
    fn end(self, out: &mut Destination) -> io::Result<u64> {
        write(&self.encoder.end(), out, &self.progress).map(|()| self.progress.position())
    }
}

fn write(bytes: &[u8], out: &mut Destination, progress: &ProgressBar) -> io::Result<()> {
    progress.inc(bytes.len() as u64);
    out.write(bytes)
}

fn not_taken(why: &str) -> Failure {
    Failure::new(Exit::NotDone, format!("no backup was taken: {why}; nothing was changed"))
}

fn unwritten(path: &Path, error: &io::Error) -> Failure {
    let what = format!("cannot write {}: {error}; no backup was taken", path.display());
    Failure::new(Exit::Data, what)
}
