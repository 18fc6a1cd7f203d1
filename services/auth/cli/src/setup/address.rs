//! The address under which the other machines and the clients reach this one.

use std::io::{self, IsTerminal};
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{SockaddrIn, SockaddrIn6};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cluster::config::{Member, Node, is_host_and_port};
use synod_cluster::listening::Listening;
use synod_tls::address::{host, resolvable, without_scheme};
use synod_tls::issuing;

use super::refused;

const CLIENT_PORT: u16 = 7101;
/// The default port of a storage node's first disk.
pub(super) const DISK_PORT: u16 = 7400;
/// The distance between a node's ports.
const PORT_STEP: u16 = 100;
/// The distance from the client port to the last port of a service.
const PORT_RANGE: u16 = 800;

/// `HOST` or `HOST:PORT` with a port, by default that of clients.
pub(crate) fn with_port(typed: &str) -> Result<String> {
    with_default_port(typed, CLIENT_PORT)
}

pub(super) fn with_default_port(typed: &str, port: u16) -> Result<String> {
    let typed = without_scheme(typed);
    let address = match typed.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) if typed.contains(':') => typed.to_lowercase(),
        Err(_) => format!("{}:{port}", typed.to_lowercase()),
    };
    let name = host(&address);
    let is_any = name.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    if !is_host_and_port(&address) || !issuing::is_host(name) || name.contains('*') || is_any {
        return Err(refused(format!("{typed:?} is not the HOST or HOST:PORT of one machine")));
    }
    Ok(address)
}

/// The node with this address for clients.
pub(super) fn member(id: u64, client: &str) -> Result<Member> {
    let (host, port) = client.rsplit_once(':').expect("the address has a port");
    let port = port.parse::<u16>().ok().filter(|port| port.checked_add(PORT_RANGE).is_some());
    let port = port.ok_or_else(|| {
        refused(format!("{client}: a node needs ports up to {PORT_RANGE} above this one"))
    })?;
    let at = |steps: u16| format!("{host}:{}", port + steps * PORT_STEP);
    Ok(Member { id, client: at(0), peer: at(1), http: Some(at(2)) })
}

/// Checks that this machine can listen at the addresses.
pub(super) fn check_free<'a>(addresses: impl IntoIterator<Item = &'a String>) -> Result<()> {
    addresses.into_iter().try_for_each(|address| {
        TcpListener::bind(&*resolvable(address)).map(drop).map_err(|error| {
            let what = format!("cannot listen at {address}: {error}; name another in --address; nothing was changed");
            Failure::new(Exit::Address, what)
        })
    })
}

/// Refuses a new node whose services could not listen, before its address is recorded anywhere.
pub(super) fn check_ports(node: &Node) -> Result<()> {
    Listening::check(node, &Default::default()).map_err(|error| {
        let advice = "another port in --address moves all of the node's ports; nothing was changed";
        Failure::new(Exit::Address, format!("{error}; {advice}"))
    })
}

/// The address from which this machine reaches a member.
pub(super) fn towards(members: &[String]) -> Result<String> {
    let local = |member: &String| {
        let remote = resolvable(member).to_socket_addrs().ok()?.next()?;
        let any = if remote.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };

        // This selects a route, and sends nothing.
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(remote).ok()?;
        Some(socket.local_addr().ok()?.ip().to_string())
    };
    let what = format!("there is no route to {}; nothing was changed", members.join(", "));
    members.iter().find_map(local).ok_or_else(|| Failure::new(Exit::Unreachable, what))
}

/// The machine's only address. If it has several, the user chooses.
pub(super) fn only() -> Result<String> {
    let interfaces =
        getifaddrs().map_err(|error| refused(format!("cannot list the addresses: {error}")))?;
    let running = interfaces.filter(|own| own.flags.contains(InterfaceFlags::IFF_RUNNING));
    let addresses = running.filter_map(|own| {
        let address = own.address?;
        let v4 = address.as_sockaddr_in().map(SockaddrIn::ip).filter(|ip| !ip.is_link_local());
        let v6 =
            address.as_sockaddr_in6().map(SockaddrIn6::ip).filter(|ip| !ip.is_unicast_link_local());
        v4.map(IpAddr::from).or(v6.map(IpAddr::from)).filter(|ip| !ip.is_loopback())
    });
    let mut addresses = Vec::from_iter(addresses);

    // IPv6 addresses come in numbers, and many of them are temporary.
    if addresses.iter().any(IpAddr::is_ipv4) {
        addresses.retain(IpAddr::is_ipv4);
    }
    let listed = Vec::from_iter(addresses.iter().map(IpAddr::to_string));
    let found = match &listed[..] {
        [only] => return Ok(only.clone()),
        [] => "this machine has no network address".to_owned(),
        several => format!("this machine has the addresses {}", several.join(", ")),
    };
    if !io::stdin().is_terminal() {
        return Err(refused(format!("{found}; name the one for the cluster in --address")));
    }
    note!("{found}. Which address do the other machines reach?");
    let mut line = String::new();
    io::stdin().read_line(&mut line).map_err(refused)?;
    Ok(line.trim().into())
}
