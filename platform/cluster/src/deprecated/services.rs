//! The items through which released programs configure the cache and the etcd API.
//!
//! Such programs declare no [`Profile`], so the two profiles are kept here as they were released.
//! The services' own declarations replace them. Nothing here changes when a service does.

#![allow(deprecated)]

use serde::{Deserialize, Serialize};
use synod_runtime::{Reserved, Resolver};
use toml::Table;

use crate::LocalOptions;
use crate::config::{AUTH, Node, OwnPort, PortAddresses, Profile, STORE, Setting, TableType};

#[deprecated(note = "the service's declaration has its name")]
pub const CACHE: &str = "cache";

#[deprecated(note = "the service's declaration has its name")]
pub const ETCD: &str = "etcd";

#[deprecated(note = "renamed to `PortAddresses`")]
pub type CachePort = PortAddresses;

const CACHE_PROFILE: Profile = Profile {
    table: Some(TableType::of::<CacheSettings>()),
    ports: &[
        OwnPort { name: "cluster", address_key: "address", listen_key: "listen", offset: 300 },
        OwnPort {
            name: "plain",
            address_key: "plain_address",
            listen_key: "plain_listen",
            offset: 400,
        },
    ],
    reports_readiness: true,
    ..Profile::new(CACHE)
};

pub(crate) static RELEASED: [Profile; 2] = [
    Profile { implies: Some(AUTH), forwards: &[STORE, AUTH], ..Profile::new(ETCD) },
    CACHE_PROFILE,
];

#[deprecated(note = "use `Node::settings` and `Node::set`")]
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct CacheSettings {
    pub address: Option<String>,
    pub plain_address: Option<String>,
    pub listen: Option<String>,
    pub plain_listen: Option<String>,
    pub safe: Option<bool>,
    pub max_memory_bytes: Option<u64>,
    pub eviction: Option<String>,
    pub threads: Option<usize>,
    pub max_connections: Option<u32>,
    pub failover_timeout_ms: Option<u64>,
    pub replica_timeout_ms: Option<u64>,
    pub replace_after_ms: Option<u64>,
    pub script_timeout_ms: Option<u64>,
}

/// A name for the type of `Node::cache` that derived code can use without a warning.
pub(crate) type ReleasedTable = CacheSettings;

pub(crate) fn is_unset(settings: &CacheSettings) -> bool {
    *settings == CacheSettings::default()
}

impl Node {
    #[deprecated(note = "use `Services::has`")]
    #[must_use]
    pub fn names_cache(&self) -> bool {
        self.services.has(CACHE)
    }

    #[deprecated(note = "use `Profile::addresses`")]
    pub fn cache_ports(&self) -> Result<[CachePort; 2], String> {
        Ok(CACHE_PROFILE.addresses(self)?.try_into().expect("the cache has two ports"))
    }

    /// The settings of a service that are stored in public fields.
    pub(crate) fn released_fields(&self, service: &str) -> Table {
        let fields = (service == CACHE).then(|| Table::try_from(&self.cache));
        fields.transpose().expect("settings are a table").unwrap_or_default()
    }

    /// Stores a setting in its public field. Returns `false` if it has none.
    pub(crate) fn set_released_field(&mut self, setting: &Setting) -> bool {
        let mut fields = self.released_fields(&setting.service);
        fields.insert(setting.key.clone(), setting.value.clone());
        setting.service == CACHE && fields.try_into().map(|cache| self.cache = cache).is_ok()
    }
}

impl LocalOptions {
    /// The setting that the deprecated field stands for.
    pub(crate) fn released_setting(&self) -> Option<Setting> {
        self.safe_cache.then(|| Setting::new(CACHE, "safe", true))
    }
}

#[deprecated(note = "use `Profile::reserve`")]
pub fn reserve_cache(config: &Node, resolver: &Resolver) -> crate::Result<[Vec<Reserved>; 2]> {
    Ok(CACHE_PROFILE.reserve(config, resolver)?.try_into().expect("the cache has two ports"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::layout::{node_file, prepare};

    fn read(settings: &str) -> crate::Result<Node> {
        let member = r#"node = [{ id = 1, client = "db:7101", peer = "db:7201" }]"#;
        let text = format!("id = 1\ndir = 'd'\ncluster = '1'\n{member}\n{settings}");
        Node::of(Path::new("node.toml"), &text)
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
            let what = read(&format!("services = ['kv', 'cache']\n{settings}")).unwrap_err().what;
            assert!(what.contains(words), "{what}");
        }
        assert!(read("cache.safe = true").unwrap_err().what.contains("does not name \"cache\""));
        assert!(read("join = true\ncache.safe = true").is_ok());
    }

    #[test]
    fn a_declared_table_has_the_same_errors_as_a_field() {
        for table in ["[cache]\ncolour = 1", "[cache]\nsafe = 3", "cache = 1", "colour = 1", "="] {
            let text = format!("id = 1\ndir = 'd'\ncluster = '1'\nnode = []\n{table}");
            let expected = toml::from_str::<Node>(&text).unwrap_err().to_string();
            let what = Node::of(Path::new("n"), &text).unwrap_err().what;
            assert_eq!(what, format!("n: {}; nothing was changed", expected.trim_end()));
        }
    }

    #[test]
    fn a_cluster_on_free_ports_gets_free_ports_for_its_cache_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = LocalOptions { nodes: Some(1), port: Some(0), ..LocalOptions::default() };
        let settings_after = |options: &LocalOptions| {
            prepare(dir.path(), options).unwrap();
            Node::read(&node_file(dir.path(), 1)).unwrap().cache
        };
        assert_eq!(settings_after(&options), CacheSettings::default());
        options.services.push("cache".into());
        let first = settings_after(&options);
        assert!(first.address.is_some() && first.address != first.plain_address);
        options.safe_cache = true;
        assert_eq!(settings_after(&options), CacheSettings { safe: Some(true), ..first });
    }
}
