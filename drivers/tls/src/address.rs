//! The parts of `host:port`, where the host may be an IPv6 address with a zone: `[fe80::1%eth0]:7101`.

use std::borrow::Cow;

/// The `host:port` of an address that may be written as a URL: `http://host:port/`.
pub fn without_scheme(address: &str) -> &str {
    let address = address.trim();
    let rest = ["http://", "https://"].iter().find_map(|scheme| address.strip_prefix(scheme));
    rest.unwrap_or(address).trim_end_matches('/')
}

/// The host of `host:port` as a certificate names it: without brackets and zone.
pub fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host.split_once('%').map_or(host, |(host, _)| host)
}

/// The address in a form that the standard library resolves. In brackets it takes numeric zones only; without them it
/// passes the host to the system's resolver, which knows the names of interfaces.
pub fn resolvable(address: &str) -> Cow<'_, str> {
    match address.strip_prefix('[').and_then(|rest| rest.split_once("]:")) {
        Some((host, port)) if host.contains('%') => format!("{host}:{port}").into(),
        Some(_) | None => address.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_has_no_brackets_and_no_zone() {
        let addresses = ["db1:1", "[::1]:1", "[fe80::1%eth0]:1", "fe80::1%eth0:1"];
        assert_eq!(addresses.map(host), ["db1", "::1", "fe80::1", "fe80::1"]);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_zone_in_brackets_is_resolved_by_name_or_number() {
        use std::net::{SocketAddr, ToSocketAddrs};

        for address in ["[fe80::1%lo]:7101", "[fe80::1%1]:7101"] {
            let found: Vec<_> = resolvable(address).to_socket_addrs().unwrap().collect();
            assert_eq!(found, ["[fe80::1%1]:7101".parse::<SocketAddr>().unwrap()]);
        }
    }
}
