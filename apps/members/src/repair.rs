//! `synod repair`: brings back a node whose log or snapshots are damaged, as a new incarnation.

use std::path::Path;

use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_cluster::directory;
use synod_engines::settings::LogSettings;
use synod_hosted_logs::create_log;
use synod_log::Part;
use synod_runtime::repair::{self, AnyLog, Checkup, Damage, Renewed, RepairError};
use synod_runtime::{Identity, Lock};

use crate::args::RepairArgs;
use crate::kinds::Kinds;
use crate::recover::stopped_node;

pub fn run(args: &RepairArgs) -> Result<Exit> {
    repair(args).map_err(|failure| failure.in_json(args.json))
}

fn repair(args: &RepairArgs) -> Result<Exit> {
    let failed = |error: RepairError| Failure::new(Exit::Data, error);
    if args.dir.read_dir().is_ok_and(|mut entries| entries.next().is_none()) {
        let what = format!(
            "{} is empty, so there is nothing to repair. If it was a member's, set `join = true` in the node's \
             file, start it, and run `synod members replace ID ADDRESS`",
            args.dir.display()
        );
        return Err(Failure::new(Exit::Data, what));
    }
    if !args.replaced.is_empty() {
        return replace_volumes(args);
    }
    let lock =
        Lock::take_existing(&stopped_node(&args.dir)?).map_err(|error| failed(error.into()))?;
    let kinds = Kinds::of(&lock)?;
    let checkup = match examine(&lock, &kinds) {
        Ok(checkup) => checkup,
        Err(error @ (RepairError::Log(_) | RepairError::Io { .. }))
            if args.force && !args.dry_run =>
        {
            synod_cli::note!("the log cannot be checked: {error}");
            return give_up(args, &lock, &Value::Null);
        }
        Err(error) => return Err(failed(error)),
    };
    let report = report(&checkup, &kinds);
    if !args.json {
        show(&checkup);
        kinds.show();
    }
    if checkup.damage.is_empty() && !args.force {
        let is_emptied = repair::looks_emptied(&lock, &checkup);
        if args.json {
            print_json(&json!({ "directory": report, "repaired": false, "emptied": is_emptied }));
        } else if is_emptied {
            outln!(
                "The directory holds none of the cluster's data: it was emptied, or has never seen a leader."
            );
            outln!(
                "If the node was a member before, the others now refuse it. In that case run `synod \
                 repair --force`"
            );
            outln!("here, start it, and run `synod members replace`. Nothing was changed.");
        } else {
            outln!("Nothing is damaged. Nothing was changed; the node can be started.");
        }
        return Ok(Exit::No);
    }
    if args.dry_run {
        if args.json {
            print_json(&json!({ "directory": report, "repaired": false }));
        } else {
            outln!(
                "Nothing was changed. Without --dry-run the log and the snapshots are moved aside."
            );
        }
        return Ok(Exit::Done);
    }
    give_up(args, &lock, &report)
}

/// Marks the folders that are now in place as the node's volumes. This takes no lock, because a node
/// that has lost a service's volume goes on running.
fn replace_volumes(args: &RepairArgs) -> Result<Exit> {
    let dir = stopped_node(&args.dir)?;
    let identity = Identity::stored(&dir).map_err(|error| Failure::new(Exit::Data, error))?;
    let identity = identity.ok_or_else(|| {
        Failure::new(
            Exit::Data,
            format!("{} has no identity.toml; nothing was changed", dir.display()),
        )
    })?;
    let volumes = synod_host::volumes_in(&dir, synod_host::SERVICES);
    let named = args.replaced.iter().map(|name| {
        volumes.iter().find(|volume| volume.name() == name).ok_or_else(|| {
            let known = Vec::from_iter(volumes.iter().map(synod_service::Volume::name)).join(", ");
            Failure::usage(format!("there is no volume {name:?}, but {known}; nothing was changed"))
        })
    });

    synod_runtime::private::restrict_umask();
    for volume in named.collect::<Result<Vec<_>>>()? {
        volumes.replace(volume, &identity).map_err(|fault| Failure::new(Exit::Data, fault))?;
        let path = volume.path().display();
        let name = volume.name();
        match args.json {
            true => print_json(&json!({ "replaced": name, "path": path.to_string() })),
            false => outln!(
                "{path} is now the volume {name} of node {}; nothing was deleted.",
                identity.node.0
            ),
        }
    }
    Ok(Exit::Done)
}

/// The first damage in the log or the snapshots of a stopped node. `None` also if the directory
/// cannot be examined.
pub fn find_damage(dir: &Path) -> Option<Damage> {
    let lock = Lock::take_existing(dir).ok()?;
    examine(&lock, &Kinds::of(&lock).ok()?).ok()?.damage.into_iter().next()
}

/// Checks the log and the snapshots of a locked directory.
fn examine(lock: &Lock, kinds: &Kinds) -> std::result::Result<Checkup, RepairError> {
    repair::examine_mixed(lock, &|identity, group| {
        let part = Part { node: identity.node, initial_voters: None, incarnation: None };
        AnyLog::from(create_log(kinds.engine(group), part, &LogSettings::default()))
    })
}

fn give_up(args: &RepairArgs, lock: &Lock, report: &Value) -> Result<Exit> {
    let renewed =
        repair::give_up(lock, args.cluster).map_err(|error| Failure::new(Exit::Data, error))?;
    let Renewed { identity, aside } = renewed;
    if args.cluster.is_some() {
        synod_host::adopt_identity(lock.dir(), &identity)
            .map_err(|why| Failure::new(Exit::Data, format!("{why}; run this command again")))?;
    }
    let incarnation = format!("{:016x}", identity.incarnation.0);
    if args.json {
        let aside = aside.map(|path| path.display().to_string());
        print_json(&json!({
            "directory": report,
            "repaired": true,
            "aside": aside,
            "incarnation": incarnation,
        }));
        return Ok(Exit::Done);
    }
    if let Some(aside) = aside {
        outln!("Moved the log and snapshots to {}; nothing was deleted.", aside.display());
    }
    let node = identity.node.0;
    // A member that runs as `etcd` takes the cluster's id from its directory.
    let is_member = directory::is_member(lock.dir());
    if let Some(cluster) = args.cluster.filter(|_| !is_member) {
        outln!(
            "The node now belongs to cluster {:016x}: set this id and `join = true` in its configuration.",
            cluster.0
        );
    }
    outln!(
        "Node {node} is now incarnation {incarnation} and is not a member: it counts in no quorum,"
    );
    outln!("and the other nodes refuse it. Start it, then run");
    // A recovered cluster has no member that this node could replace.
    let change = if args.cluster.is_some() { "add".into() } else { format!("replace {node}") };
    let port = if is_member { "peer" } else { "client" };
    outln!("`synod members {change} ADDRESS` with its {port} address.");
    Ok(Exit::Done)
}

fn show(checkup: &Checkup) {
    let Checkup { identity, records, torn, damage } = checkup;
    outln!(
        "Node {} of cluster {:016x}, incarnation {:016x}",
        identity.node.0,
        identity.cluster.0,
        identity.incarnation.0
    );
    if *records > 0 {
        outln!("{records} live records in its log");
    }
    if let Some(cut) = torn {
        outln!(
            "An incomplete last write, which is not damage and is removed at the next start: {} from byte {}",
            cut.file.display(),
            cut.offset
        );
    }
    if !damage.is_empty() {
        let mut rows = table(&["damaged", "byte", "what is wrong"]);
        for Damage { file, offset, why } in damage {
            let offset = offset.map_or_else(String::new, |offset| offset.to_string());
            rows.add_row([file.display().to_string(), offset, why.clone()]);
        }
        outln!("{rows}");
    }
}

fn report(checkup: &Checkup, kinds: &Kinds) -> Value {
    let Checkup { identity, records, torn, damage } = checkup;
    let damage = damage.iter().map(|Damage { file, offset, why }| {
        json!({ "file": file.display().to_string(), "offset": offset, "why": why })
    });
    json!({
        "node": identity.node.0,
        "cluster": format!("{:016x}", identity.cluster.0),
        "incarnation": format!("{:016x}", identity.incarnation.0),
        "groups": kinds.as_json(),
        "records": records,
        "torn": torn.as_ref().map(|cut| {
            json!({ "file": cut.file.display().to_string(), "offset": cut.offset })
        }),
        "damage": damage.collect::<Vec<_>>(),
    })
}
