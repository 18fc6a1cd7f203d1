//! The part of a service's declaration that configuration files and local clusters need.

use std::sync::Mutex;

use synod_io::sync::lock;

use super::{OwnPort, TableType};

/// The services of this program. The list is global because it depends on the build alone, not on
/// a node or a cluster.
static DECLARED: Mutex<Vec<&'static Profile>> = Mutex::new(Vec::new());

/// A service's name, settings, ports and requirements. Fields may be added, so end a literal with
/// `..Profile::new(name)`.
#[derive(Clone, Copy, Debug)]
pub struct Profile {
    /// The name in `services`, in commands, and of the service's table in a node's file.
    pub name: &'static str,
    /// The type of that table. `None` if the service has no settings there.
    pub table: Option<TableType>,
    /// Whether the table applies to every node, without being named in `services`.
    pub is_always_on: bool,
    /// The service's own ports. Their keys must be fields of the table.
    pub ports: &'static [OwnPort],
    /// The names of ports, other than the first, without which the service still runs. Their defaults
    /// use the hosts of the first port, and never make a node's file invalid. A later release can
    /// therefore add such a port.
    pub optional_ports: &'static [&'static str],
    /// A service that the node's file must name too. `synod up` adds it.
    pub requires: Option<&'static str>,
    /// The service whose data this one serves, and whose share of the node it uses.
    pub front_end_of: Option<&'static str>,
    /// A service that is hosted with this one, even if the file does not name it.
    pub implies: Option<&'static str>,
    /// The services whose followers must forward proposals, because this service's clients do not
    /// look for the leader.
    pub forwards: &'static [&'static str],
    /// Whether the service needs more than a leader to be ready. A local cluster then also waits
    /// for the nodes' health reports.
    pub reports_readiness: bool,
    /// Whether a node's file stands for the settings of another system. Its addresses then need no
    /// `insecure`, because that system's clients expect to be served there.
    pub follows_other_system: fn(&super::Node) -> bool,
}

impl Profile {
    /// A service without settings, ports or requirements.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            table: None,
            is_always_on: false,
            ports: &[],
            optional_ports: &[],
            requires: None,
            front_end_of: None,
            implies: None,
            forwards: &[],
            reports_readiness: false,
            follows_other_system: |_| false,
        }
    }

    /// Makes the service known to every later read of a node's file in this process. Replaces a
    /// profile of the same name.
    pub fn declare(&'static self) {
        let mut declared = lock(&DECLARED);
        declared.retain(|other| other.name != self.name);
        declared.push(self);
    }

    /// All known profiles.
    pub fn declared() -> Vec<&'static Self> {
        lock(&DECLARED).clone()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde::Deserialize;

    use super::*;
    use crate::LocalOptions;
    use crate::config::{Node, Setting};
    use crate::layout::{node_file, prepare_with};

    #[derive(PartialEq, Debug, Default, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct CacheSettings {
        address: Option<String>,
        plain_address: Option<String>,
        listen: Option<String>,
        plain_listen: Option<String>,
        safe: Option<bool>,
    }

    static CACHE: Profile = Profile {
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
        ..Profile::new("cache")
    };

    fn read(settings: &str) -> crate::Result<Node> {
        CACHE.declare();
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
            let cluster = CACHE.addresses(&node).unwrap().remove(0);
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
    fn a_cluster_on_free_ports_gets_free_ports_for_its_cache_once() {
        CACHE.declare();
        let dir = tempfile::tempdir().unwrap();
        let mut options = LocalOptions { nodes: Some(1), port: Some(0), ..LocalOptions::default() };
        let settings_after = |options: &LocalOptions, settings: &[Setting]| -> CacheSettings {
            prepare_with(dir.path(), options, settings).unwrap();
            Node::read(&node_file(dir.path(), 1)).unwrap().settings("cache").unwrap()
        };
        assert_eq!(settings_after(&options, &[]), CacheSettings::default());

        options.services.push("cache".into());
        let first = settings_after(&options, &[]);
        assert!(first.address.is_some() && first.address != first.plain_address);

        let second = settings_after(&options, &[Setting::new("cache", "safe", true)]);
        assert_eq!(second, CacheSettings { safe: Some(true), ..first });
    }
}
