//! `synod vm run`.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, IsTerminal, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::program::program;
use synod_cli::target::ClusterArgs;
use synod_cli::{block_on, note, outln};
use synod_vm::{Config, Ending, Setup};
use synod_vm_server::relay::{Plan, Relay, Replicas};
use synod_vm_server::{Arbiter, Home, Image, folders};

use crate::operate::wait_until;
use crate::show::unsaved;
use crate::{RunArgs, failure};

/// An environment variable that marks the background process of `--detach`.
const DETACHED: &str = "SYNOD_VM_DETACHED";
/// Prefix of the background process's last line to its parent. The machine's name follows.
const READY: &str = "synod vm: detached as ";
/// The exit code after a trap: that of an aborted process, as with `wasmtime run`.
const TRAPPED: i32 = 134;

pub(crate) fn run(args: &RunArgs, replica: Vec<OsString>) -> Result<Exit> {
    if args.detach && std::env::var_os(DETACHED).is_none() {
        return detach(args);
    }
    let (plan, _lock) = plan(args, replica)?;
    let home = plan.home.clone();
    let outcome = block_on(async {
        let mut stop = Stop::listen()?;
        let relay = Relay::open(plan).await.inspect_err(|_| drop(fs::remove_dir_all(&home.dir)));
        let relay = relay.map_err(failure)?;
        for address in relay.listeners() {
            note!("synod vm: {} listens on {address}", home.name);
        }
        if args.listen.is_some() {
            let ticket = relay.ticket();
            note!("synod vm: {} waits for its replicas; on each of their machines:", home.name);
            note!("    synod vm join {ticket}");
        }
        if args.detach {
            note!("{READY}{}", home.name);
        }
        relay.serve(async || stop.requested().await).await.map_err(failure)
    });
    if let (true, Err(failure)) = (args.detach, &outcome) {
        let output = OpenOptions::new().append(true).open(home.output());
        output.and_then(|mut output| writeln!(output, "error: {}", failure.what)).ok();
    }
    match outcome?.ending {
        Ending::Exited(0) | Ending::Stopped => Ok(Exit::Done),
        Ending::Exited(code) => std::process::exit(code.min(255) as i32),
        trapped @ Ending::Trapped(_) => {
            note!("synod vm: the guest {trapped}");
            note!("synod vm: to replay it: {} vm replay {}", program(), home.name);
            std::process::exit(TRAPPED)
        }
    }
}

fn plan(args: &RunArgs, replica: Vec<OsString>) -> Result<(Plan, File)> {
    let RunArgs { timeout_ms, max_lag_ms, .. } = *args;
    let config =
        Config { replicated: !args.no_backup, timeout_ms, max_lag_ms, ..Config::default() };
    config.check().map_err(Failure::usage)?;
    let named = args.name.as_deref().map(Home::named).transpose().map_err(failure)?;
    let arbiter = arbiter(args)?;
    let ports = [&args.tcplisten[..], &args.wasi].concat();
    let (setup, folders) = setup(args, ports.len())?;
    let module = Path::new(&args.command[0]);
    // Small modules compile quickly and need no progress message.
    let is_large = fs::metadata(module).is_ok_and(|file| file.len() > 1 << 20);
    let busy = |what: &str| {
        if is_large {
            note!("synod vm: {} is not cached yet; {what}", module.display());
        }
    };
    let image =
        Image::new(module, setup, args.memory_mib << 20, args.snapshots, &busy).map_err(failure)?;
    let (home, lock) = take(named, module)?;
    let arbiter = arbiter.unwrap_or_else(|| Arbiter::Directory(home.dir.clone()));
    let replicas = args.listen.clone().map_or(Replicas::Here(replica), Replicas::Joining);
    Ok((
        Plan { home, image, config, arbiter, ports, folders, replicas, is_detached: args.detach },
        lock,
    ))
}

fn arbiter(args: &RunArgs) -> Result<Option<Arbiter>> {
    let Some(path) = &args.arbiter else { return Ok(None) };
    if path.as_os_str() != "store" {
        let dir = std::path::absolute(path)
            .map_err(|error| Failure::usage(format!("--arbiter: {error}")))?;
        return Ok(Some(Arbiter::Directory(dir)));
    }
    let target =
        ClusterArgs { cluster: args.cluster.clone(), timeout_ms: None, json: false }.target()?;
    Ok(Some(Arbiter::Store(target.addresses, target.cluster.map(|file| file.cluster))))
}

/// Builds the guest's initial state. Also returns the host paths of its folders.
fn setup(args: &RunArgs, listeners: usize) -> Result<(Setup, Vec<PathBuf>)> {
    let terminals =
        [io::stdin().is_terminal(), io::stdout().is_terminal(), io::stderr().is_terminal()];
    let mut setup = Setup {
        args: args.command.clone(),
        listeners: listeners as u32,
        terminals: terminals.map(|is_terminal| is_terminal && !args.detach),
        disk_bytes: args.disk_mib << 20,
        ..Setup::default()
    };
    let (mut room_bytes, mut roots) = (setup.disk_bytes, Vec::<PathBuf>::new());
    for dir in &args.dir {
        let (host, guest) = dir.split_once("::").unwrap_or((dir, dir));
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
    // Set even without listeners: old builds of the C library exit if the environment is empty.
    let descriptors = (3 + roots.len()..).take(listeners).map(|fd| fd.to_string());
    setup.env.push(format!("LISTEN_FD={}", descriptors.collect::<Vec<_>>().join(",")));
    Ok((setup, roots))
}

/// Locks the named home, or the first free one that is named after the module.
fn take(named: Option<Home>, module: &Path) -> Result<(Home, File)> {
    if let Some(home) = named {
        if home.is_unsaved() {
            return Err(Failure::usage(unsaved(&home)));
        }
        let running =
            || Failure::usage(format!("{} is already running; nothing was changed", home.name));
        let lock = home.take().map_err(failure)?.ok_or_else(running)?;
        return Ok((home, lock));
    }
    let stem = module.file_stem().unwrap_or_default().to_string_lossy();
    let stem = if stem.len() <= 50 && Home::named(&stem).is_ok() { &stem } else { "guest" };
    let mut number = 1;
    loop {
        let name = if number == 1 { stem.to_owned() } else { format!("{stem}-{number}") };
        let home = Home::named(&name).map_err(failure)?;
        if !home.is_unsaved()
            && let Some(lock) = home.take().map_err(failure)?
        {
            return Ok((home, lock));
        }
        number += 1;
    }
}

/// Runs the same command in the background, and forwards its messages until it is ready.
fn detach(args: &RunArgs) -> Result<Exit> {
    let spawn = || {
        let (stderr, pipe) = io::pipe()?;
        let mut relay = Command::new(std::env::current_exe()?);
        relay.args(std::env::args_os().skip(1)).env(DETACHED, "1").process_group(0);
        io::Result::Ok((
            stderr,
            relay.stdin(Stdio::null()).stdout(Stdio::null()).stderr(pipe).spawn()?,
        ))
    };
    let fatal = |error| Failure::new(Exit::Fatal, format!("cannot run in the background: {error}"));
    let (stderr, mut relay) = spawn().map_err(fatal)?;
    for line in BufReader::new(stderr).lines().map_while(io::Result::ok) {
        let Some(name) = line.strip_prefix(READY) else {
            note!("{line}");
            continue;
        };
        if args.listen.is_none() && !args.no_backup {
            let home = Home::named(name).map_err(failure)?;
            // A guest that has ended by now has nothing to wait for.
            block_on(wait_until(&home, |report| report.backup().is_some())).ok();
        }
        outln!("{name}");
        return Ok(Exit::Done);
    }
    std::process::exit(relay.wait().map_err(fatal)?.code().unwrap_or(Exit::Fatal as i32))
}
