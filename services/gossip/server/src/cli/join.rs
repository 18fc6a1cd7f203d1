//! `synod gossip join`: a member in the foreground.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use crate::{Config, Error, KeyFile, Mesh, Options};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::output::{is_lost, make_nonblocking, start_logging};
use synod_cli::{LogFormat, backlog};
use tokio::net::TcpListener;

use crate::cli::args::JoinArgs;
use crate::cli::handler::{self, Handler};
use crate::cli::peers::PeersFile;
use crate::cli::seeds::Seeds;
use crate::cli::{control, failure, show};

pub(crate) async fn run(
    args: JoinArgs,
    key: Option<(PathBuf, KeyFile)>,
    json: bool,
    log_format: LogFormat,
) -> Result<()> {
    let (key_file, key) = key.unzip();
    let mut options = Options::default();
    options.key.clone_from(&key);
    // The member checks its address too, but only after the peers file has been created.
    args.access.install()?;
    options.check_listen(SocketAddr::new(args.bind, args.port)).map_err(failure)?;

    args.handler.as_deref().map(handler::check).transpose()?;
    let peers_file = args.peers_file.as_deref().map(|path| PeersFile::open(path, args.bind));
    let peers_file = peers_file.transpose()?;
    let remembered = peers_file.as_ref().map(|file| file.saved.clone()).unwrap_or_default();
    let seeds = Seeds::resolve(&args.seeds, remembered, args.bind).await?;
    let addresses = Vec::from_iter(seeds.addresses());

    start_logging(log_format, "info")?;
    // A member that waited for a slow reader of its output would be declared dead.
    make_nonblocking()?;
    let mut stop = Stop::listen()?;
    let mut started = start(&args, &addresses, &options).await;
    // A port that is free for TCP may be taken for UDP.
    for _ in 0..10 {
        if args.port == 0 && matches!(started, Err(Error::Listen(..))) {
            started = start(&args, &addresses, &options).await;
        }
    }
    let (mesh, listener, port) = started.map_err(failure)?;

    let mut watch = mesh.watch_complete().await.map_err(failure)?;
    if let Some(program) = args.handler {
        let handler = Handler { program, timeout: args.handler_timeout, port, key_file };
        tokio::spawn(handler.follow(mesh.watch_complete().await.map_err(failure)?));
    }
    tokio::spawn(control::serve(listener, mesh.clone(), key, args.stall_timeout));
    for (seed, why) in seeds.faults() {
        tracing::warn!("the seed {seed:?} {why}; using the other seeds, and trying it again later");
    }
    tokio::spawn(seeds.follow(mesh.clone(), peers_file));
    if addresses.iter().any(|seed| *seed != mesh.address()) {
        tokio::spawn(warn_if_alone(mesh.clone(), Duration::from_millis(10 * args.period_ms)));
    }
    let mut stalled = std::pin::pin!(backlog::stalled(args.stall_timeout));
    let ended = loop {
        tokio::select! {
            member = watch.next() => show::line(&member.map_err(failure)?, json),
            failure = &mut stalled => break Err(failure),
            () = stop.requested() => break Ok(()),
        }
    };
    tokio::select! {
        left = mesh.leave() => left.map_err(failure)?,
        () = stop.requested() => {}
    }
    ended?;

    // `is_lost` gives the reader a last second. The caller reports errors of the device.
    if !is_lost() && backlog::bytes() > 0 {
        let what = "lines are lost, because the reader of standard output did not take them";
        return Err(Failure::new(Exit::Untold, what));
    }
    Ok(())
}

/// Returns the member, its control socket, and the port of both.
async fn start(
    args: &JoinArgs,
    seeds: &[SocketAddr],
    options: &Options,
) -> std::result::Result<(Mesh, TcpListener, u16), Error> {
    let control = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port));
    let cannot_listen = |error: std::io::Error| Error::Listen(control, error.into());
    let listener = TcpListener::bind(control).await.map_err(cannot_listen)?;
    let listen = SocketAddr::new(args.bind, listener.local_addr().map_err(cannot_listen)?.port());
    let name = args.name.clone().unwrap_or_else(|| args.advertise.unwrap_or(listen).to_string());
    let config = Config {
        group: args.group.clone(),
        listen,
        advertise: args.advertise,
        seeds: seeds.to_vec(),
        facts: args.facts.iter().cloned().collect(),
        period_ms: args.period_ms,
        ..Config::new(name)
    };
    Ok((Mesh::join_with(config, options.clone()).await?, listener, listen.port()))
}

async fn warn_if_alone(mesh: Mesh, delay: Duration) {
    tokio::time::sleep(delay).await;
    if mesh.members().await.is_ok_and(|members| members.len() == 1) {
        tracing::warn!(
            "no seed has answered yet; still trying. Check their addresses, --group, --key-file, and that UDP passes"
        );
    }
}
