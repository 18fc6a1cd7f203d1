//! The address under which the other machines and the clients reach this one.

use std::io::{self, IsTerminal};
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{SockaddrIn, SockaddrIn6};
pub(super) use synod_auth_cli::address::{with_default_port, with_port};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cluster::config::{Listen, Member, Node};
use synod_cluster::listening::Listening;
use synod_tls::address::{host, resolvable};

use super::home::MachineArgs;
use super::refused;
use synod_io::file::is_locked;

/// The default port of a storage node's first disk.
pub(super) const DISK_PORT: u16 = 7400;
/// The distance between a node's ports.
const PORT_STEP: u16 = 100;
/// The distance from the client port to the last port of a service.
const PORT_RANGE: u16 = 800;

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

/// The host, with its brackets, and the port of an address that has been checked.
pub(super) fn split(address: &str) -> (&str, u16) {
    let (host, port) = address.rsplit_once(':').expect("the address has a port");
    (host, port.parse().expect("the port is a number"))
}

/// The local address for a published one. `listen` is the value of `--listen`.
pub(super) fn listening_at(address: &str, listen: Option<IpAddr>) -> String {
    listen.map_or_else(|| address.into(), |ip| SocketAddr::new(ip, split(address).1).to_string())
}

/// The section `[listen]` of the node with these addresses.
pub(super) fn listen_section(me: &Member, listen: Option<IpAddr>) -> Listen {
    let local = |address: &String| listen.map(|_| listening_at(address, listen));
    Listen {
        client: local(&me.client),
        peer: local(&me.peer),
        http: me.http.as_ref().and_then(local),
    }
}

/// The IP address that a host spells out. `localhost` counts too.
pub(super) fn literal_ip(address: &str) -> Option<IpAddr> {
    match host(address) {
        name if name == "localhost" || name.ends_with(".localhost") => Some([127, 0, 0, 1].into()),
        name => name.parse().ok(),
    }
}

/// Refuses a name at which only this machine could connect, unless `listen` chooses another address.
/// Debian's /etc/hosts gives that meaning to the machine's own name.
pub(super) fn check_not_loopback(address: &str, listen: Option<IpAddr>) -> Result<()> {
    if listen.is_some() || literal_ip(address).is_some() {
        return Ok(());
    }
    // The attempt to listen reports a name without an address.
    let found = Vec::from_iter(resolvable(address).to_socket_addrs().into_iter().flatten());
    match found.first() {
        Some(first) if found.iter().all(|one| one.ip().is_loopback()) => Err(refused(format!(
            "{} means the loopback address {} here, which no other machine reaches; correct \
             /etc/hosts, add --listen 0.0.0.0, or give an IP address in --address",
            host(address),
            first.ip()
        ))),
        _ => Ok(()),
    }
}

pub(super) fn cannot_listen(address: &str, error: &io::Error) -> Failure {
    let advice = match error.kind() {
        io::ErrorKind::AddrNotAvailable => {
            "give a current address of this machine in --address; behind NAT, give the public one there, \
             and the machine's own in --listen"
        }
        _ => "name another in --address",
    };
    let what = format!("cannot listen at {address}: {error}; {advice}; nothing was changed");
    Failure::new(Exit::Address, what)
}

/// Checks that this machine can listen for the node with these addresses.
pub(super) fn check_free(me: &Member, listen: Option<IpAddr>) -> Result<()> {
    for address in [&me.client, &me.peer].into_iter().chain(&me.http) {
        let local = listening_at(address, listen);
        TcpListener::bind(&*resolvable(&local)).map_err(|error| cannot_listen(&local, &error))?;
    }
    Ok(())
}

/// The node with the addresses that the flags give it, if those are new. Changes nothing.
pub(super) fn moved(args: &MachineArgs, node: &Node) -> Result<Option<Node>> {
    let typed = args.address.as_deref().map(with_port).transpose()?;
    let typed = typed.filter(|typed| *typed != node.me().client);
    let me = typed.as_ref().map_or_else(|| Ok(node.me().clone()), |new| member(node.id, new))?;

    // The old `[listen]` belongs to the old address.
    let listen = listen_section(&me, args.listen);
    if typed.is_none() && (args.listen.is_none() || listen == node.listen) {
        return Ok(None);
    }
    if is_locked(&node.dir.join("lock")) {
        return Err(still_running());
    }
    check_free(&me, args.listen)?;

    // The file may still list a former member at the new address, and it has each address once.
    let mut nodes = node.nodes.clone();
    nodes.retain(|other| other.id != node.id && other.client != me.client);
    nodes.push(me);
    Ok(Some(Node { listen, nodes, ..node.clone() }))
}

pub(super) fn still_running() -> Failure {
    refused("this machine runs with another address; to change that, stop it first")
}

pub(super) fn needs_token() -> Failure {
    refused(
        "the cluster must prove this machine's new address; run `synod join` with a member's \
         address and a valid token, from `synod access invite`",
    )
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
