//! `synod gossip join`: a member in the foreground.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use synod_cli::LogFormat;
use synod_cli::exit::Result;
use synod_cli::interrupt::Stop;
use synod_cli::output::{make_nonblocking, start_logging};
use synod_gossip_server::{Config, Error, Mesh};
use tokio::net::TcpListener;

use crate::args::JoinArgs;
use crate::seeds::{Seeds, add_when_resolved, resolve};
use crate::{control, failure, show};

pub(crate) async fn run(args: JoinArgs, json: bool, log_format: LogFormat) -> Result<()> {
    let Seeds { addresses: seeds, unresolved } = resolve(&args.seeds, args.bind).await?;
    start_logging(log_format, "info")?;
    // A member that waited for a slow reader of its output would be declared dead.
    make_nonblocking()?;
    let mut stop = Stop::listen()?;
    let mut started = start(&args, &seeds).await;
    // A port that is free for TCP may be taken for UDP.
    for _ in 0..10 {
        if args.port == 0 && matches!(started, Err(Error::Listen(..))) {
            started = start(&args, &seeds).await;
        }
    }
    let (mesh, listener) = started.map_err(failure)?;
    let mut watch = mesh.watch().await.map_err(failure)?;
    tokio::spawn(control::serve(listener, mesh.clone()));
    for (seed, why) in unresolved {
        tracing::warn!("the seed {seed:?} {why}; using the other seeds, and trying it again later");
        tokio::spawn(add_when_resolved(mesh.clone(), seed, args.bind));
    }
    if seeds.iter().any(|seed| *seed != mesh.address()) {
        tokio::spawn(warn_if_alone(mesh.clone(), Duration::from_millis(10 * args.period_ms)));
    }
    loop {
        tokio::select! {
            member = watch.next() => show::line(&member.map_err(failure)?, json),
            () = stop.requested() => break,
        }
    }
    tokio::select! {
        left = mesh.leave() => left.map_err(failure),
        () = stop.requested() => Ok(()),
    }
}

async fn start(
    args: &JoinArgs,
    seeds: &[SocketAddr],
) -> std::result::Result<(Mesh, TcpListener), Error> {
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
    Ok((Mesh::join(config).await?, listener))
}

async fn warn_if_alone(mesh: Mesh, delay: Duration) {
    tokio::time::sleep(delay).await;
    if mesh.members().await.is_ok_and(|members| members.len() == 1) {
        tracing::warn!(
            "no seed has answered yet; still trying. Check their addresses, --group, and that UDP passes"
        );
    }
}
