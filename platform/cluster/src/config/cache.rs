//! The section `[cache]` of a node's file.

use serde::{Deserialize, Serialize};

use super::{Node, is_host_and_port};

/// The cache for Redis clients.
pub const CACHE: &str = "cache";

/// The default distances from the client port to the cluster port and to the plain port.
const PORT_OFFSETS: [u16; 2] = [300, 400];

/// The settings of the cache. The service has the defaults of those that are not addresses.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct CacheSettings {
    /// The announced address of the port that speaks Redis Cluster.
    pub address: Option<String>,
    /// The announced address of the port that looks like a single Redis server.
    pub plain_address: Option<String>,
    /// The listen address of the cluster port. Port 0 takes a free one.
    pub listen: Option<String>,
    /// The listen address of the plain port. Port 0 takes a free one.
    pub plain_listen: Option<String>,
    /// Whether the cache runs in safe mode. `None` follows the cluster.
    pub safe: Option<bool>,
    /// The memory for all keys and values on this node. 0 means no limit.
    pub max_memory_bytes: Option<u64>,
    /// The eviction policy, by its name in Redis.
    pub eviction: Option<String>,
    /// The number of threads that serve clients.
    pub threads: Option<usize>,
    /// Maximum number of connections at each of the two ports.
    pub max_connections: Option<u32>,
    /// Time without a heartbeat after which a primary is replaced.
    pub failover_timeout_ms: Option<u64>,
    /// Time without an answer after which a primary goes on without its replica.
    pub replica_timeout_ms: Option<u64>,
    /// Time after which the copies of a silent node are made again on other nodes.
    pub replace_after_ms: Option<u64>,
    /// Time after which a script is stopped.
    pub script_timeout_ms: Option<u64>,
}

/// The addresses of one of the cache's ports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CachePort {
    /// The address to bind, as `host:port`.
    pub listen: String,
    /// The address for clients. Port 0 stands for the port that was bound.
    pub announced: String,
}

impl CacheSettings {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Node {
    /// Whether the file names the cache among its services.
    #[must_use]
    pub fn names_cache(&self) -> bool {
        self.services.names().any(|name| name == CACHE)
    }

    /// The cache's cluster port and plain port. By default they follow the client port.
    ///
    /// # Errors
    /// If a default would be above the highest port.
    pub fn cache_ports(&self) -> Result<[CachePort; 2], String> {
        let CacheSettings { address, plain_address, listen, plain_listen, .. } = &self.cache;
        let [cluster, plain] = PORT_OFFSETS;
        Ok([
            self.cache_port(address.as_deref(), listen.as_deref(), cluster)?,
            self.cache_port(plain_address.as_deref(), plain_listen.as_deref(), plain)?,
        ])
    }

    fn cache_port(
        &self,
        address: Option<&str>,
        listen: Option<&str>,
        offset: u16,
    ) -> Result<CachePort, String> {
        let port = match listen.or(address) {
            Some(given) => split(given).1,
            None => split(self.listen().0).1.and_then(|port| port.checked_add(offset)),
        };
        let port = port.ok_or(
            "the client port is too high for the default ports: set address and plain_address",
        )?;
        let own_host = split(&self.me().client).0;
        let announced = address.map_or_else(|| format!("{own_host}:{port}"), str::to_owned);
        let local_host = split(self.listen.client.as_deref().unwrap_or(&announced)).0;
        let listen = listen.map_or_else(|| format!("{local_host}:{port}"), str::to_owned);
        Ok(CachePort { listen, announced })
    }

    /// Checks the addresses of the cache. The error names the invalid key.
    pub(super) fn check_cache(&self) -> Result<(), String> {
        let CacheSettings { address, plain_address, listen, plain_listen, .. } = &self.cache;
        let is_listen: fn(&str) -> bool =
            |address| matches!(split(address), (host, Some(_)) if !host.is_empty());
        let keys = [
            ("address", address, is_host_and_port as fn(&str) -> bool),
            ("plain_address", plain_address, is_host_and_port),
            ("listen", listen, is_listen),
            ("plain_listen", plain_listen, is_listen),
        ];
        for (key, value, is_valid) in keys {
            if let Some(value) = value.as_ref().filter(|value| !is_valid(value)) {
                return Err(format!("{key} = {value:?} is not host:port"));
            }
        }
        if !self.names_cache() {
            return match self.cache.is_default() || self.joins_all_services() {
                true => Ok(()),
                false => Err(format!("has settings, but `services` does not name {CACHE:?}")),
            };
        }
        let (client, peer, http) = self.listen();
        let [cluster, plain] = self.cache_ports()?.map(|port| port.listen);
        let taken = [client, peer, http.unwrap_or_default()];
        let is_used_twice = |address: &&String| {
            is_host_and_port(address) && (cluster == plain || taken.contains(&address.as_str()))
        };
        match [&cluster, &plain].into_iter().find(is_used_twice) {
            Some(address) => Err(format!("{address} is used twice: set address and plain_address")),
            None => Ok(()),
        }
    }
}

/// The host of `host:port`, and the port if it is valid.
pub(crate) fn split(address: &str) -> (&str, Option<u16>) {
    address.rsplit_once(':').map_or((address, None), |(host, port)| (host, port.parse().ok()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn read(settings: &str) -> Result<Node, String> {
        let member = r#"node = [{ id = 1, client = "db:7101", peer = "db:7201" }]"#;
        let text = format!("id = 1\ndir = 'd'\ncluster = '1'\n{member}\n{settings}");
        Node::of(Path::new("node.toml"), &text).map_err(|error| error.what)
    }

    #[test]
    fn ports_follow_the_client_port_unless_they_are_set() {
        for (settings, listen, announced) in [
            ("", "db:7401", "db:7401"),
            ("listen.client = '[::]:8101'", "[::]:8401", "db:8401"),
            ("cache.address = 'other:6379'", "other:6379", "other:6379"),
            ("cache.listen = '0.0.0.0:0'", "0.0.0.0:0", "db:0"),
            ("cache = { address = 'nat:1', listen = 'db:2' }", "db:2", "nat:1"),
        ] {
            let node = read(&format!("services = ['kv', 'cache']\n{settings}")).unwrap();
            let [cluster, _] = node.cache_ports().unwrap();
            assert_eq!((&*cluster.listen, &*cluster.announced), (listen, announced), "{settings}");
        }
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        for (settings, words) in [
            ("cache.address = 'db:0'", "[cache] address = \"db:0\" is not host:port"),
            ("cache.plain_listen = '6379'", "[cache] plain_listen"),
            ("cache.address = 'db:7501'", "db:7501 is used twice"),
            ("cache.address = 'db:7201'", "db:7201 is used twice"),
            ("listen.client = 'db:65500'", "too high"),
        ] {
            let what = read(&format!("services = ['kv', 'cache']\n{settings}")).unwrap_err();
            assert!(what.contains(words), "{what}");
        }
        assert!(read("cache.safe = true").unwrap_err().contains("does not name \"cache\""));
        assert!(read("join = true\ncache.safe = true").is_ok());
    }
}
