//! The part of a service's declaration that configuration files and local clusters need.

use std::sync::{LazyLock, Mutex};

use synod_io::sync::lock;

use super::{OwnPort, TableType};
use crate::deprecated::services::RELEASED;

/// The services of this program. The list is global because it depends on the build alone, not on
/// a node or a cluster.
static DECLARED: LazyLock<Mutex<Vec<&'static Profile>>> =
    LazyLock::new(|| Mutex::new(Vec::from_iter(&RELEASED)));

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
    #[doc(hidden)]
    pub follows_other_system: fn(&super::Node) -> bool,
}

impl Profile {
    /// A service without settings, ports or requirements.
    #[must_use]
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
    #[must_use]
    pub fn declared() -> Vec<&'static Self> {
        lock(&DECLARED).clone()
    }
}
