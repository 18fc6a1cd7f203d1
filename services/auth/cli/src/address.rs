//! The address of one machine, as an operator types it or a token names it.

use std::net::{IpAddr, SocketAddr};

use synod_cli::exit::{Failure, Result};
use synod_cluster::config::is_host_and_port;
use synod_tls::address::{host, without_scheme};
use synod_tls::issuing;

const CLIENT_PORT: u16 = 7101;

/// `HOST` or `HOST:PORT` with a port, by default that of clients.
pub fn with_port(typed: &str) -> Result<String> {
    with_default_port(typed, CLIENT_PORT)
}

/// Like [`with_port`], with `port` as the default.
pub fn with_default_port(typed: &str, port: u16) -> Result<String> {
    let typed = without_scheme(typed);
    let address = match typed.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) if typed.contains(':') => typed.to_lowercase(),
        Err(_) => format!("{}:{port}", typed.to_lowercase()),
    };
    let name = host(&address);
    let is_any = name.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    if !is_host_and_port(&address) || !issuing::is_host(name) || name.contains('*') || is_any {
        return Err(Failure::usage(format!(
            "{typed:?} is not the HOST or HOST:PORT of one machine; nothing was changed"
        )));
    }
    Ok(address)
}
