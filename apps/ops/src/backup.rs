//! `synod backup`: fetches a backup from a node, and verifies it during the transfer.
//!
//! Any node's backup holds all acknowledged writes, so the choice of node only affects load.
//! Followers are preferred, and if a node fails, the next is tried. The services that the node
//! leaves out are then [copied](crate::external) and appended.

use std::env;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::{Duration, Instant};

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::note;
use synod_cli::target::Target;
use synod_error::ErrorMessage;
use synod_http::backup::external::Transfer;
use synod_http::backup::format::{Decoder, Manifest, NodeSettings};
use synod_tls::Credential;

use crate::args::{BackupArgs, node_timeout};
use crate::destination::Destination;
use crate::download::{Download, FetchError};
use crate::draft::{Draft, Plan};
use crate::saved::{self, Saved};
use crate::survey::{Node, Survey};
use crate::{folder, settings, stopped};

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
    // Other tools have such subcommands. Here the word has always been the file's name.
    if let Some(word @ ("list" | "ls" | "status" | "verify" | "restore")) = path.to_str() {
        note!(
            "saving to the file ./{word}; `synod backup --verify FILE` reads a backup, and `synod \
             restore FILE --dir DIR` restores one"
        );
    }
    if is_piped && args.keep.is_some() {
        return Err(Failure::usage("--keep needs a folder; nothing was changed"));
    }
    let login = args.user.as_deref().map(login).transpose()?;

    // Only a file must be cleared away. Writing to a pipe and reading a stopped node block this
    // thread, and then a signal must still end the program.
    let stop = (!is_piped && args.from.is_none()).then(Stop::listen).transpose()?;
    let asked = async {
        match stop {
            Some(mut stop) => stop.requested().await,
            None => std::future::pending().await,
        }
    };
    let plan = Plan {
        path,
        without: &args.without,
        node: args.node,
        skips_failed_services: args.keep.is_some() || args.from.is_some(),
        login: login.as_ref(),
        scheduled_by: None,
    };
    let out = match args.keep {
        Some(keep) => folder::Writer::open(path, keep, None).map(Destination::folder),
        None => Destination::open(path, is_piped),
    };
    let mut out = out.map_err(|error| unwritten(path, &error))?;
    let mut transfers = Vec::new();
    let saving = async {
        match &args.from {
            Some(node) => stopped::save(plan, node, args.kept.as_deref(), &mut out).await,
            None => save(plan, &target(args)?, &mut out, &mut transfers).await,
        }
    };
    let saved = tokio::select! {
        saved = saving => saved,
        () = asked => Err(not_taken("the command was interrupted")),
    };
    for transfer in transfers {
        transfer.release().await.unwrap_or_else(|why| note!("{why}"));
    }
    let saved = saved?;
    let is_complete = saved.missing.is_empty();
    if is_complete && matches!(out, Destination::File(_)) {
        set_aside(path, &saved.manifest).map_err(|error| unwritten(path, &error))?;
    }
    let name = out.keep(path, &saved).map_err(|error| unwritten(path, &error))?;
    let word = if is_complete { "saved" } else { "INCOMPLETE" };
    match is_piped {
        true => saved.lines(word).iter().for_each(|line| note!("{line}")),
        false => saved.print(word, json),
    }
    if args.keep.is_some() {
        note!("the backup is {}", name.display());
        folder::damage(path).iter().for_each(|what| note!("{what}"));
    } else if name != path {
        note!("{} is unchanged; the incomplete backup is in {}", path.display(), name.display());
    }
    Ok(if is_complete { Exit::Done } else { Exit::Unknown })
}

/// Parses `--user` by etcdctl's rules.
fn login(user: &str) -> Result<Credential> {
    // The connector's credential would silently take the place of this one.
    if ["SYNOD_USER", "SYNOD_TOKEN"]
        .iter()
        .any(|name| env::var(name).is_ok_and(|set| !set.is_empty()))
    {
        return Err(Failure::usage(
            "with --user, unset SYNOD_USER, SYNOD_PASSWORD and SYNOD_TOKEN; nothing was changed",
        ));
    }
    match (user.split_once(':'), env::var("ETCDCTL_PASSWORD")) {
        (Some((name, password)), _) => Ok(Credential::password(name, password)),
        (None, Ok(password)) => Ok(Credential::password(user, password)),
        (None, Err(_)) => {
            Err(Failure::usage("--user needs a password, or ETCDCTL_PASSWORD; nothing was changed"))
        }
    }
}

/// Finds the cluster. SYNOD_USER is refused without TLS, so that error gets the alternative.
fn target(args: &BackupArgs) -> Result<Target> {
    args.nodes.target().map_err(|mut failure| {
        if failure.exit == Exit::Usage && env::var_os("SYNOD_USER").is_some() {
            failure.what.push_str(". Without TLS, log in with --user instead of SYNOD_USER");
        }
        failure
    })
}

/// Renames the backup at `path` if the `new` one does not supersede it: the old one has a service
/// more or a later state, or is of another cluster. It may hold the last copy of some data.
/// A stopped node supersedes nothing, since it may have stopped before the old backup was taken.
fn set_aside(path: &Path, new: &Manifest) -> io::Result<()> {
    let Some(old) = saved::manifest(path) else { return Ok(()) };
    // Nodes that have lost all their disks start empty, under the same cluster id. If an older
    // program has taken the backup, only their shorter logs show that.
    let is_same_founding = old.cluster == new.cluster
        && (old.incarnations.is_empty() || !old.incarnations.is_disjoint(&new.incarnations));
    let has_all_states = old.services.iter().all(|earlier| {
        new.services.iter().any(|held| held.name == earlier.name && held.index >= earlier.index)
    });
    if !new.is_from_stopped_node
        && has_all_states
        && is_same_founding
        && old.copied.iter().all(|name| new.copied.contains(name))
    {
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
pub(crate) async fn save(
    plan: Plan<'_>,
    target: &Target,
    out: &mut Destination,
    transfers: &mut Vec<Box<dyn Transfer>>,
) -> Result<Saved> {
    let (mut draft, survey) = fetch_with_retries(plan, target, out).await?;
    while let Some(mut sink) = draft.next_copy(plan, out) {
        let mut transfer = sink.copy.connect(target, &survey);
        if let Some(node) = plan.scheduled_by {
            transfer.schedule_by(node.id);
        }
        transfers.push(transfer);
        let copied = transfers.last().expect("one was just added").save(&mut sink).await;
        sink.end(copied.map_err(ErrorMessage::from))?;
    }
    draft.end(out).map_err(|error| unwritten(plan.path, &error))
}

/// Tries the nodes in turn until one has sent a whole backup, or none has sent anything within the
/// timeout.
async fn fetch_with_retries(
    plan: Plan<'_>,
    target: &Target,
    out: &mut Destination,
) -> Result<(Draft, Survey)> {
    let (mut deadline, mut broken) = (Instant::now() + node_timeout(target), 0);
    loop {
        let survey = Survey::of(target).await?;
        let settings = settings::collect(target, &survey, plan.login).await;
        let mut whys = Vec::new();
        for node in candidates(&survey, plan)? {
            let mut decoder = Decoder::default();
            let why = match fetch(plan, target, &survey, node, &settings, &mut decoder, out).await {
                Ok(draft) => {
                    match survey.services().iter().copied().find(|name| !draft.names(name)) {
                        Some(service) => format!("its backup lacks the service {service}"),
                        None => return Ok((draft, survey)),
                    }
                }
                Err(FetchError::Denied(why)) => return Err(Failure::new(Exit::NotDone, why)),
                Err(FetchError::Node(why)) => why,
                Err(FetchError::Refused(why)) => return Err(not_taken(&why)),
                Err(FetchError::Out(error)) => return Err(unwritten(plan.path, &error)),
            };
            let why = format!("node {}: {why}", node.status.node);
            if decoder.size_bytes() > 0 {
                (deadline, broken) = (Instant::now() + node_timeout(target), broken + 1);
                let is_cleared = out.clear().map_err(|error| unwritten(plan.path, &error))?;
                if !is_cleared || broken == MAX_BROKEN {
                    return Err(not_taken(&why));
                }
                plan.note(&format!("{why}; starting again"));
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
fn candidates<'a>(survey: &'a Survey, plan: Plan<'_>) -> Result<Vec<&'a Node>> {
    let mut nodes: Vec<_> = survey.nodes.iter().collect();

    // A member's address may lead to a node that has founded another cluster under the same id.
    if let Some(own) = plan.scheduled_by.and_then(|own| own.server.founding_name()) {
        nodes.retain(|node| node.status.founding.as_ref().is_none_or(|founding| *founding == own));
    }
    let wanted = plan.node;
    nodes.retain(|node| wanted.is_none_or(|wanted| wanted == node.status.node));
    if let Some(wanted) = wanted.filter(|_| nodes.is_empty()) {
        return Err(Failure::unreachable(format!("no node {wanted} answers")));
    }
    let services = survey.services();
    nodes.retain(|node| node.status.services.len() == services.len());
    nodes.sort_by_key(|node| (node.status.reason.is_some(), node.status.log.role == "leader"));
    if nodes.is_empty() {
        let services = Vec::from_iter(services).join(", ");
        return Err(not_taken(&format!("no available node hosts all of {services}")));
    }
    Ok(nodes)
}

async fn fetch(
    plan: Plan<'_>,
    target: &Target,
    survey: &Survey,
    node: &Node,
    settings: &[NodeSettings],
    decoder: &mut Decoder,
    out: &mut Destination,
) -> std::result::Result<Draft, FetchError> {
    let flawed = |flaw| FetchError::Node(format!("invalid response: {flaw}"));
    let mut download = Download::begin(target, node, plan.scheduled_by, plan.login).await?;
    let mut draft = None;
    while let Some(bytes) = download.chunk().await? {
        decoder.feed(&bytes);
        loop {
            let chunk = decoder.chunk().map_err(flawed)?;
            if let (None, Some(manifest)) = (&draft, decoder.manifest()) {
                let mut manifest = manifest.clone();
                manifest.incarnations = survey.incarnations_around(&node.status);
                // The node has sent its own settings, which remain if all requests were denied.
                if !settings.is_empty() {
                    manifest.settings = settings.to_vec();
                }
                draft = Some(Draft::begin(manifest, plan, out).map_err(FetchError::Out)?);
            }
            let (Some(draft), Some((service, chunk))) = (&mut draft, chunk) else { break };
            draft.add(service, &chunk, &[], out).map_err(FetchError::Out)?;
        }
    }
    decoder.end().map(|_| draft.expect("a whole backup has a manifest")).map_err(flawed)
}

pub(crate) fn not_taken(why: &str) -> Failure {
    Failure::new(Exit::NotDone, format!("no backup was taken: {why}; nothing was changed"))
}

pub(crate) fn unwritten(path: &Path, error: &io::Error) -> Failure {
    let what = format!("cannot write {}: {error}; no backup was taken", path.display());
    Failure::new(Exit::Data, what)
}
