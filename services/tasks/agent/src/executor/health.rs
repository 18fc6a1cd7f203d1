//! Health checks.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::pin::pin;
use std::time::Duration;

use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, HOST};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use synod_error::{ErrorMessage, message};
use synod_tasks_client::command::{HealthCheck, Probe};
use synod_tasks_client::hosts::Hosts;
use synod_tasks_client::http::{Ask, ask_task};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::task::TaskContext;
use crate::proxy_protocol;

pub(super) const REASON: &str = "REASON_TASK_HEALTH_CHECK_STATUS_UPDATED";
/// An address of every Linux machine that only a server which listens on all addresses answers at.
const OTHER_LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(20);
/// Least time after which a check without an answer takes an app's task off the address list. With the
/// default interval of 2 s, a hung task is off the list after 4 s.
const MIN_STALL: Duration = Duration::from_secs(2);

enum Failure {
    /// The server runs, but no other machine can reach it. Waiting does not help.
    OnlyLoopback(u16),
    Other(io::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Other(error)
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::OnlyLoopback(port) => write!(
                f,
                "it listens only on loopback (127.0.0.1:{port}); make it listen on 0.0.0.0:$PORT"
            ),
            Self::Other(error) => error.fmt(f),
        }
    }
}

/// Checks a task and reports each change of its health; returns why it must be killed, if it ever must.
pub(super) async fn until_failed(task: &TaskContext, check: Option<&HealthCheck>) -> String {
    let Some(check) = check else { return std::future::pending().await };
    let (begin, needed) = (Instant::now(), task.app.health_successes.unwrap_or(1));
    let (mut failures, mut successes, mut has_passed) = (0, 0_u32, false);
    let (mut is_healthy, mut address) = (false, None);
    // A timeout that the user has chosen says how slow a healthy task may be. Frameworks have no list.
    let reports_stalls = check.timeout == DEFAULT_TIMEOUT && task.host().is_some();
    let mut stall = MIN_STALL;
    sleep(check.delay).await;
    loop {
        let started = Instant::now();
        // The block ends a check that has timed out before the next interval begins.
        let probed = {
            let mut probing = pin!(timeout(check.timeout, probe(task, &check.probe, &mut address)));
            match timeout(stall, &mut probing).await {
                Ok(probed) => probed,
                Err(_) => {
                    // A stall is no failure. Only the check's own timeout counts towards a kill.
                    if reports_stalls && std::mem::take(&mut is_healthy) {
                        successes = 0;
                        let why = message!("it has not answered for {:.1} s", stall.as_secs_f64());
                        task.report_health(Err(why)).await;
                    }
                    probing.await
                }
            }
        };
        match probed.unwrap_or_else(|error| Err(Failure::Other(error.into()))) {
            Ok(()) => {
                // A check that is always slow must not take its task off the list each time.
                stall = MIN_STALL.max(2 * started.elapsed()).max(stall * 3 / 4);
                (has_passed, failures, successes) = (true, 0, successes.saturating_add(1));
                if !is_healthy && successes >= needed {
                    is_healthy = true;
                    task.report_health(Ok(())).await;
                }
            }
            Err(Failure::Other(_)) if !has_passed && begin.elapsed() < check.grace => {}
            Err(failure) => {
                (failures, successes) = (failures + 1, 0);
                if failures == check.failures {
                    return format!("its health check failed {failures} times in a row: {failure}");
                }
                // The first failure takes the task off the address list, and reports the reason.
                if failures == 1 && (has_passed || task.host().is_some()) {
                    is_healthy = false;
                    task.report_health(Err(ErrorMessage::new(&failure))).await;
                }
            }
        }
        sleep(check.interval).await;
    }
}

/// Runs one check. `address` keeps the address at which the server was found.
async fn probe(
    task: &TaskContext,
    probe: &Probe,
    address: &mut Option<SocketAddr>,
) -> Result<(), Failure> {
    let (port, path) = match probe {
        Probe::Command(command) => {
            let group = task.spawn(task.process(command)?, true).map_err(io::Error::other)?;
            let ended = group.wait().await;
            return Ok(ended
                .success()
                .then_some(())
                .ok_or_else(|| io::Error::other(ended.to_string()))?);
        }
        Probe::Http(port, path) => (port, Some(path)),
        Probe::Tcp(port) => (port, None),
    };
    let address = match (*address, task.host().filter(|_| port.is_none())) {
        (Some(address), _) => address,
        (None, Some(host)) => *address.insert(locate(host, first_port(task)?).await?),
        // As in Mesos, the tasks of frameworks are checked on loopback. So is a port that is not published.
        (None, None) => (Ipv4Addr::LOCALHOST, port.map_or_else(|| first_port(task), Ok)?).into(),
    };

    let Some(path) = path else { return Ok(TcpStream::connect(address).await.map(drop)?) };
    let status = match task.app.proxy_protocol && port.is_none() {
        true => get_with_header(address, path).await?,
        false => ask_task(address, path, Ask::Get).await?.status(),
    };
    match status {
        code if code.is_success() || code.is_redirection() => Ok(()),
        code => Err(io::Error::other(code.to_string()).into()),
    }
}

/// Requests a path from a server that expects the header of the PROXY protocol.
async fn get_with_header(address: SocketAddr, path: &str) -> io::Result<StatusCode> {
    let mut stream = TcpStream::connect(address).await?;
    let own = stream.local_addr()?;
    proxy_protocol::send(&mut stream, own, address).await?;

    let request = Request::get(path).header(HOST, address.to_string()).header(CONNECTION, "close");
    let request = request.body(Empty::<bytes::Bytes>::new()).map_err(io::Error::other)?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // The connection ends when the response or its future is dropped.
    tokio::spawn(connection);
    Ok(sender.send_request(request).await.map_err(io::Error::other)?.status())
}

fn first_port(task: &TaskContext) -> io::Result<u16> {
    let port = task.resources.ports().next().and_then(|port| port.try_into().ok());
    port.ok_or_else(|| io::Error::other("the task has no port"))
}

/// Requires that a server accepts connections at its published address. Returns the address for its checks.
async fn locate(host: &str, port: u16) -> Result<SocketAddr, Failure> {
    let is_literal = host == "localhost" || host.parse::<IpAddr>().is_ok();
    let mut published = Hosts::default().resolve(host).await.unwrap_or_default();
    // Other machines resolve a name differently from this one's hosts file, and an address behind
    // NAT may not be reachable from here. The server must then listen on all addresses.
    published.retain(|address| {
        (is_literal || !address.ip().is_loopback()) && UdpSocket::bind(*address).is_ok()
    });
    if published.is_empty() {
        published.push((OTHER_LOOPBACK, 0).into());
    }
    published.iter_mut().for_each(|address| address.set_port(port));

    // Loopback is tried first. A server that starts between the two attempts then passes.
    let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let has_loopback = TcpStream::connect(loopback).await.is_ok();
    match TcpStream::connect(&published[..]).await {
        // Servers that check the header `Host` usually allow 127.0.0.1, and may not know the machine's name.
        Ok(_) if has_loopback || TcpStream::connect(loopback).await.is_ok() => Ok(loopback),
        Ok(stream) => Ok(stream.peer_addr()?),
        Err(_) if has_loopback => Err(Failure::OnlyLoopback(port)),
        Err(error) => Err(error.into()),
    }
}
