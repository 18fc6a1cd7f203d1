//! `synod vm run`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, IsTerminal};
use std::path::{Component, Path, PathBuf};

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::{block_on, note};
use synod_vm_core::{Config, Setup};
use synod_vm_server::address::Address;
use synod_vm_server::control::{self, NotFound, Report};
use synod_vm_server::relay::{Plan, Ports, Relay, Replicas, Settings};
use synod_vm_server::{Arbiter, Home, Image, folders, restart, up};

use crate::args::GuestArgs;
use crate::relay::{Signals, detach, must_detach, serve};
use crate::show::{ending, unsaved};
use crate::{RunArgs, arbiter, failure};

pub(crate) fn run(args: &RunArgs, replica: Vec<OsString>) -> Result<Exit> {
    if must_detach(args.detach) {
        let has_backup: fn(&Report) -> bool = |report| report.backup().is_some();
        return detach((args.listen.is_none() && !args.guest.no_backup).then_some(has_backup));
    }
    let signals = match args.listen {
        Some(_) => Signals::InterruptStopsGuest,
        None => Signals::StopGuest,
    };
    if let Some(home) = earlier_machine(args)? {
        if is_alive(&home)? {
            return resume(&home, signals, args.detach);
        }
        if args.listen.is_some() && home.has_unfinished_guest() && !args.guest.discard {
            note!("synod vm: {} continues from its stored state", home.name);
            let mut options = restart::Options::default();
            options.is_detached = args.detach;
            return crate::restart::serve_restart(home, options, signals);
        }
    }

    let named = args.guest.name.as_deref().map(Home::named).transpose().map_err(failure)?;
    let guest = Guest::new(&args.guest, args.detach, Folders::Read)?;
    let (home, _lock) = take(named, &args.guest)?;
    let replicas = args.listen.clone().map_or(Replicas::Here(replica), Replicas::Joining);
    create(guest.plan(home, replicas), signals)
}

/// Starts a new guest in a home that the caller has taken.
pub(crate) fn create(plan: Plan, signals: Signals) -> Result<Exit> {
    let (home, is_detached) = (plan.home.clone(), plan.is_detached);
    block_on(async {
        let relay = Relay::open(plan).await.inspect_err(|_| drop(home.remove_if_empty()));
        serve(relay.map_err(failure)?, signals, is_detached).await
    })
}

/// Becomes the relay of a guest that still runs.
pub(crate) fn resume(home: &Home, signals: Signals, is_detached: bool) -> Result<Exit> {
    let ended = || Failure::new(Exit::Unreachable, format!("{} has just ended", home.name));
    let ticket = home.members().ok_or_else(ended)?;
    block_on(async {
        let (relay, _lock) =
            Relay::resume(&ticket, Ports::Previous, is_detached).await.map_err(failure)?;
        note!("synod vm: {} still runs; this command becomes its relay", home.name);
        serve(relay, signals, is_detached).await
    })
}

/// Identifies the command: its working directory and its words.
fn command_digest() -> u64 {
    let mut hasher = DefaultHasher::new();
    std::env::current_dir().ok().hash(&mut hasher);
    std::env::args_os().skip(1).for_each(|word| word.hash(&mut hasher));
    hasher.finish()
}

/// Whether a machine without a relay on this host has replicas that run, here or elsewhere.
pub(crate) fn is_alive(home: &Home) -> Result<bool> {
    let Some(members) = home.members() else { return Ok(false) };
    match block_on(async { Ok(control::find(&members).await) })? {
        Ok(_) => Ok(true),
        Err(NotFound::Gone(_) | NotFound::Rejected(_)) => Ok(false),
        Err(_) if home.has_ended() => Ok(false),
        Err(why) => Err(Failure::new(
            Exit::Unreachable,
            format!(
                "{0} may still run on other machines ({why}); try again, or give it up with `synod vm kill {0}`",
                home.name
            ),
        )),
    }
}

/// The home of a guest that this same command has started, and that has no relay on this host. A
/// foreground command for one host always starts a new guest.
fn earlier_machine(args: &RunArgs) -> Result<Option<Home>> {
    if args.listen.is_none() && !args.detach {
        return Ok(None);
    }
    let digest = Some(command_digest());
    let mut unfinished = None;
    for home in Home::all().map_err(failure)? {
        let is_own = Settings::read(&home).is_some_and(|stored| stored.command_digest == digest);
        if !is_own || home.has_relay() {
            continue;
        }
        if is_alive(&home)? {
            return Ok(Some(home));
        }
        // The module of a guest that its owner has stopped may have been rebuilt since.
        let is_cut_short = |home: &Home| home.has_unfinished_guest() && !home.is_stopped();
        unfinished = unfinished.or(Some(home).filter(is_cut_short));
    }
    Ok(unfinished)
}

/// Whether the folders of `--dir` are read. Only a new guest needs them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Folders {
    Read,
    Skipped,
}

/// The checked settings of a guest, with its compiled module.
pub(crate) struct Guest {
    image: Image,
    config: Config,
    arbiter: Option<Arbiter>,
    ports: Vec<String>,
    folders: Vec<PathBuf>,
    address: Option<Address>,
    is_detached: bool,
}

impl Guest {
    pub(crate) fn new(args: &GuestArgs, is_detached: bool, folders: Folders) -> Result<Self> {
        let GuestArgs { timeout_ms, max_lag_ms, .. } = *args;
        let config = Config {
            replicated: !args.no_backup,
            timeout_ms,
            max_lag_ms,
            has_own_address: args.address.is_some(),
            ..Config::default()
        };
        config.check().map_err(Failure::usage)?;
        let arbiter = args
            .arbiter
            .as_ref()
            .map(|path| arbiter::named(path, args.cluster.as_deref()))
            .transpose()?;
        let ports = [&args.tcplisten[..], &args.wasi].concat();
        let address = own_address(args, &ports).map_err(failure)?;
        let dirs = if folders == Folders::Read { &args.dir[..] } else { &[] };
        let (setup, folders) = setup(args, dirs, ports.len(), is_detached)?;
        let ports = if address.is_some() { Vec::new() } else { ports };

        let module = Path::new(&args.command[0]);
        // Small modules compile quickly and need no progress message.
        let is_large = fs::metadata(module).is_ok_and(|file| file.len() > 1 << 20);
        let busy = |what: &str| {
            if is_large {
                note!("synod vm: {} is not cached yet; {what}", module.display());
            }
        };
        let mut image = Image::new(module, setup, args.memory_mib << 20, args.snapshots, &busy)
            .map_err(failure)?;
        if let Some(mib) = args.log_mib {
            image.limit_log(mib << 20);
        }
        Ok(Self { image, config, arbiter, ports, folders, address, is_detached })
    }

    pub(crate) fn plan(self, home: Home, replicas: Replicas) -> Plan {
        let Self { image, config, arbiter, ports, folders, address, is_detached } = self;
        let arbiter = arbiter.unwrap_or_else(|| Arbiter::Directory(home.dir.clone()));
        let command_digest = command_digest();
        Plan {
            home,
            image,
            config,
            arbiter,
            ports,
            folders,
            replicas,
            is_detached,
            command_digest,
            address,
        }
    }
}

/// The settings of `--address`, checked against this host.
fn own_address(args: &GuestArgs, ports: &[String]) -> synod_vm_server::Result<Option<Address>> {
    let Some((cidr, interface)) = args.address.zip(args.interface.clone()) else { return Ok(None) };
    let address = Address::new(cidr, interface, args.gateway, ports)?;
    address.check().map(|()| Some(address))
}

/// Builds the guest's initial state. Also returns the host paths of its folders.
fn setup(
    args: &GuestArgs,
    dirs: &[String],
    listeners: usize,
    is_detached: bool,
) -> Result<(Setup, Vec<PathBuf>)> {
    let terminals =
        [io::stdin().is_terminal(), io::stdout().is_terminal(), io::stderr().is_terminal()];
    let mut setup = Setup {
        args: args.command.clone(),
        listeners: listeners as u32,
        terminals: terminals.map(|is_terminal| is_terminal && !is_detached),
        disk_bytes: args.disk_mib << 20,
        ..Setup::default()
    };
    let (mut room_bytes, mut roots) = (setup.disk_bytes, Vec::<PathBuf>::new());
    check_guest_paths(dirs)?;
    for dir in dirs {
        let (host, guest) = split_dir(dir);
        setup
            .folders
            .push(folders::read(Path::new(host), guest, &mut room_bytes).map_err(failure)?);
        // Resolve symbolic links now: a link in the path may lie in another folder, where the guest
        // can change it.
        let root = fs::canonicalize(host)
            .map_err(|error| Failure::new(Exit::Data, format!("cannot read {host}: {error}")))?;
        if roots.iter().any(|other| root.starts_with(other) || other.starts_with(&root)) {
            return Err(Failure::usage(format!(
                "--dir {host} overlaps another; each is a copy of its own, so name only the outer one"
            )));
        }
        roots.push(root);
    }
    for variable in &args.env {
        match (variable.split_once('='), std::env::var(variable)) {
            (Some(("", _)), _) => {
                return Err(Failure::usage(format!("--env {variable} has no name")));
            }
            (Some(_), _) => setup.env.push(variable.clone()),
            (None, Ok(value)) => setup.env.push(format!("{variable}={value}")),
            (None, Err(_)) => {}
        }
    }
    if listeners > 0 {
        let descriptors = (3 + roots.len()..).take(listeners).map(|fd| fd.to_string());
        setup.env.push(format!("LISTEN_FD={}", descriptors.collect::<Vec<_>>().join(",")));
    }
    Ok((setup, roots))
}

/// The path on the host, and that in the guest.
fn split_dir(dir: &str) -> (&str, &str) {
    dir.split_once("::").unwrap_or((dir, dir))
}

/// Refuses two folders at one path of the guest. Its working directory is `/`, so wasi-libc takes `.` for `/`.
fn check_guest_paths(dirs: &[String]) -> Result<()> {
    let mut taken = BTreeMap::new();
    for dir in dirs {
        let parts = Path::new(split_dir(dir).1).components();
        let path = parts.filter(|part| !matches!(part, Component::RootDir | Component::CurDir));
        if let Some(other) = taken.insert(PathBuf::from_iter(path), dir) {
            return Err(Failure::usage(format!(
                "--dir {dir} would hide --dir {other}, because both have one path in the guest; \
                 give one of them another with HOST::GUEST"
            )));
        }
    }
    Ok(())
}

/// Locks the named home, or the first free one that is named after the module.
pub(crate) fn take(named: Option<Home>, args: &GuestArgs) -> Result<(Home, File)> {
    if let Some(home) = named {
        let running =
            || Failure::usage(format!("{} is already running; nothing was changed", home.name));
        if home.is_running() || up::is_supervised(&home) || is_alive(&home)? {
            return Err(running());
        }
        if home.is_unsaved() && !args.discard {
            return Err(Failure::usage(unsaved(&home)));
        }
        if home.has_unfinished_guest() && !args.discard {
            return Err(Failure::usage(format!(
                "{0} {1}, and its state is stored; `synod vm restart {0}` continues it, and --discard \
                 starts a new guest in its place. Nothing was changed",
                home.name,
                ending(&home)
            )));
        }
        if args.discard && home.exists() {
            home.remove_with_logs().map_err(failure)?;
        }
        let lock = home.lock_if_idle().map_err(failure)?.ok_or_else(running)?;
        return Ok((home, lock));
    }
    let stem = Path::new(&args.command[0]).file_stem().unwrap_or_default().to_string_lossy();
    let stem = if stem.len() <= 50 && Home::named(&stem).is_ok() { &stem } else { "guest" };
    let mut number = 1;
    loop {
        let name = if number == 1 { stem.to_owned() } else { format!("{stem}-{number}") };
        let home = Home::named(&name).map_err(failure)?;
        if !home.has_relay() && is_alive(&home).unwrap_or(true) {
            note!(
                "synod vm: {name} has no relay on this host, but may still run; see `synod vm ps`"
            );
        } else if !home.has_relay() && home.has_unfinished_guest() {
            note!(
                "synod vm: {name} {}, and keeps its state; `synod vm kill {name}` discards it",
                ending(&home)
            );
        } else if !home.is_unsaved()
            && let Some(lock) = home.lock_if_idle().map_err(failure)?
        {
            return Ok((home, lock));
        }
        number += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_folders_at_one_path_of_the_guest_are_refused() {
        let check = |dirs: [&str; 2]| check_guest_paths(&dirs.map(String::from));
        for dirs in [["x::/", "."], ["./", "x::/"], ["x::/data/", "./data"], ["x::a", "y::a"]] {
            assert!(check(dirs).is_err(), "{dirs:?}");
        }
        for dirs in [["x::/", "data"], ["x::/a", "y::/a/b"], [".", "../x"]] {
            assert!(check(dirs).is_ok(), "{dirs:?}");
        }
    }
}
