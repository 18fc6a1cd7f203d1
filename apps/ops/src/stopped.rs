//! `synod backup --from`: a backup of a stopped node, which needs no majority.

use std::path::Path;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cluster::config::Node;
use synod_cluster::directory::{self, Layout};
use synod_engines::EngineName;
use synod_error::{Context, ErrorMessage, bail};
use synod_host::backup::{Converted, convert_etcd, facts, left_out};
use synod_host::{SERVICES, Service};
use synod_hosted_logs::stored::StoredLog;
use synod_http::backup::WITHOUT_TLS;
use synod_http::backup::format::{Held, LeftOut, Manifest};
use synod_io::clock;
use synod_kv_core::Store;
use synod_rights::AUTH;
use synod_runtime::{Founding, Frozen, Lock, kept_snapshot};

use crate::backup::unwritten;
use crate::destination::Destination;
use crate::draft::{Draft, Plan};
use crate::saved::Saved;
use crate::settings;

/// The replicated states in a node's directory.
struct States {
    manifest: Manifest,
    /// The states that the backup holds, in the order of the manifest.
    held: Vec<Frozen>,
    others: Vec<(Service, StoredLog)>,
}

/// Writes a backup of the node whose file or directory is `node`. A `kept` state stands in for
/// that of its service.
pub(crate) async fn save(
    plan: Plan<'_>,
    node: &Path,
    kept: Option<&Path>,
    out: &mut Destination,
) -> Result<Saved> {
    let file = (!node.is_dir()).then(|| Node::read(node)).transpose()?;
    let dir = &directory::node_dir(file.as_ref().map_or(node, |file| file.dir.as_path()));
    let refused = |why: String| Failure::new(Exit::Data, format!("{why}; no backup was taken"));
    // The lock refuses a running node, and keeps this one from starting.
    let lock = match Layout::of(dir) {
        Some(Layout::Etcd) => None,
        _ => Some(Lock::take_existing(dir).map_err(|error| Failure::new(Exit::Data, error))?),
    };
    // A kept state stands in for a rejected replica, whose snapshot then is not used.
    let substituted = kept.and_then(kept_snapshot).map(|(group, _)| group);
    synod_host::check_not_rejected(dir, substituted).map_err(|why| refused(why.into()))?;
    let States { manifest, held, others } = match &lock {
        Some(lock) => read(lock, file.as_ref(), kept)
            .map_err(|why| refused(format!("{}: {why}", dir.display())))?,
        None if kept.is_some() => return Err(refused("etcd keeps no states for --kept".into())),
        None => {
            let Converted { manifest, states, notes, .. } = convert_etcd(dir).map_err(refused)?;
            notes.iter().for_each(|line| plan.note(line));
            States { manifest, held: states, others: Vec::new() }
        }
    };

    let failed = |error| unwritten(plan.path, &error);
    let mut draft = Draft::begin(manifest, plan, out).map_err(failed)?;
    for (service, state) in held.into_iter().enumerate() {
        for chunk in state.chunks().filter(|chunk| !chunk.is_empty()) {
            draft.add(service, &chunk, &[], out).map_err(failed)?;
        }
    }
    while let Some(mut sink) = draft.next_copy(plan, out) {
        let found = others.iter().find(|(service, _)| service.name == sink.copy.name);
        let (service, log) = found.expect("the manifest lists the services that have a log");
        let declaration = service.declaration();
        let copied = match (declaration.save_stopped, (declaration.replay)(log)) {
            (Some(save), Ok(state)) => save(dir, &state, &mut sink).await,
            (None, _) => Err("the service can be copied only while it runs".into()),
            (_, Err(why)) => Err(why),
        };
        sink.end(copied.map_err(ErrorMessage::from))?;
    }
    draft.end(out).map_err(failed)
}

fn read(
    lock: &Lock,
    file: Option<&Node>,
    kept: Option<&Path>,
) -> std::result::Result<States, ErrorMessage> {
    if directory::is_adopting(lock.dir()) {
        bail!("it has not taken over the data of etcd yet, which is in its folder `member`");
    }
    let identity = lock.read().map_err(ErrorMessage::new)?.ok_or("it has no identity")?;
    let engine = EngineName::read(identity.engine.as_deref()).ok_or("its engine is unknown")?;
    let mut logs = StoredLog::read_all(lock, engine)?;
    if let Some(path) = kept {
        let (group, snapshot) =
            kept_snapshot(path).ok_or("--kept names no file from blobs/kept under its own name")?;
        let log = logs.get_mut(&group).ok_or("the node lacks the service of the kept state")?;
        log.substitute(snapshot, path);
    }
    let members = logs.get(&SERVICES[0].group).map(|log| log.members.clone());
    let members = members.filter(|members| !members.is_arbiter(identity.node));
    let members = members.ok_or("the node has no data: it is an arbiter, or not a member yet")?;
    let settings = match file {
        Some(file) => settings::of_node(file)?,
        None => settings::of_directory(identity.node.0, lock.dir(), SERVICES)?,
    };
    let mut manifest = Manifest {
        cluster: format!("{:016x}", identity.cluster.0),
        node: identity.node.0,
        taken_ms: clock::now_ms(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        engine: engine.name().to_owned(),
        voters: members.quorum().iter().count() as u64,
        settings: vec![settings],
        is_from_stopped_node: true,
        incarnations: [format!("{:016x}", identity.incarnation.0)].into(),
        ..Manifest::default()
    };
    // The data is worth saving even if the file with the founding is damaged.
    let founding = Founding::stored(lock.dir()).ok().flatten();
    manifest.incarnations.extend(founding.map(|id| id.to_string()));

    let mut held = Vec::new();
    let mut others = Vec::new();
    for service in SERVICES {
        let Some(log) = logs.remove(&service.group) else { continue };
        if let Some(left_out) = left_out(service) {
            manifest.left_out.push(left_out);
            others.push((*service, log));
            continue;
        }
        let name = service.name.to_owned();
        let state = (service.declaration().replay)(&log).context(&name)?;
        if state.state::<Store>().is_some_and(|store| !store.cluster().unrestored.is_empty()) {
            bail!("the restore of its cluster is unfinished");
        }

        // Without the node's file, users count as those of a secure cluster, which is the safe guess.
        let mut facts = facts(&state);
        let is_plain = file.map_or(directory::is_member(lock.dir()), |file| file.tls.is_none());
        if name == AUTH && is_plain {
            facts.insert(WITHOUT_TLS.into(), true.into());
        }
        manifest.services.push(Held { name, index: state.index.0, epoch: state.epoch.0, facts });
        held.push(state);
    }

    let instead = "this program does not include its service";
    manifest.left_out.extend(
        logs.keys().map(|group| LeftOut { name: group.to_string(), instead: instead.into() }),
    );
    Ok(States { manifest, held, others })
}
