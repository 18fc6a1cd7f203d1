//! Connections to tasks, whose hosts are often names. The names are resolved once for many connections.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use synod_io::sync::lock;
use tokio::net::{TcpStream, lookup_host};

/// Time for which the addresses of a name are used.
const LIFETIME: Duration = Duration::from_secs(10);

/// A cache of resolved names.
#[derive(Default)]
pub struct Hosts(Mutex<HashMap<String, (Instant, Vec<SocketAddr>)>>);

impl Hosts {
    /// Connects to a port of `host`. The caller sets the timeout.
    /// Fails if the name is unknown, or no address of it accepts.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let mut addresses = self.resolve(host).await?;
        addresses.iter_mut().for_each(|address| address.set_port(port));
        TcpStream::connect(&addresses[..]).await
    }

    /// The addresses of `host`, with port 0.
    /// Fails if the name is unknown.
    pub async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        let known = lock(&self.0).get_mut(host).map(|(since, addresses)| {
            // A single caller renews the entry, so that a slow resolver delays no others. They use the old one.
            let is_old = since.elapsed() > LIFETIME;
            if is_old {
                *since = Instant::now();
            }
            (is_old, addresses.clone())
        });
        if let Some((false, addresses)) = known {
            return Ok(addresses);
        }

        let found: Vec<_> = match lookup_host((host.trim_matches(['[', ']']), 0)).await {
            Ok(found) => found.collect(),
            Err(error) => return known.map(|(_, addresses)| addresses).ok_or(error),
        };
        lock(&self.0).insert(host.into(), (Instant::now(), found.clone()));
        Ok(found)
    }
}
