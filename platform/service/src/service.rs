//! The declaration of a service that a node can host.

use std::path::Path;

use synod_engine::GroupId;
use synod_error::ErrorMessage;
use synod_hosted_logs::stored::StoredLog;
use synod_http::{Hosted, Neutral, Setup};
use synod_runtime::volumes::Volume;
use synod_runtime::{AnyNode, AnySeed, Frozen, HostedState};
use synod_tls::Connector;

use crate::backup::{SaveStopped, StateBackup};
use crate::{Base, Node, Offline, Profile, Startup};

type SeedFn = fn(&mut Base<'_>, &Service) -> Result<Vec<AnySeed>, String>;

/// A service that a node can host. Fields may be added, so end a literal with a constructor.
///
/// Declare it as a `static` in the server's crate. The generic code behind a `const` would be
/// compiled in each crate that uses it, at that crate's level of optimisation.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    /// The name, settings, ports and requirements.
    pub profile: Profile,
    /// The group of the service's log. It is unique, equal on all nodes, and never changes.
    pub group: GroupId,
    /// The groups of the service's other engines, under the same rules.
    pub other_groups: &'static [GroupId],
    /// Creates the service's groups, after the node's directory is locked. It may add a front to
    /// the base, which takes over anything opened here. An error is a message for the operator.
    pub seed: SeedFn,
    /// Returns the routes and the console page of a service that needs no front.
    pub shown: fn(&AnyNode, GroupId) -> Option<Hosted>,
    /// Checks the values in the service's table. An error is a message for the operator.
    pub check_settings: fn(&Node) -> Result<(), String>,
    /// Returns the connector for the other nodes, if the service's table decides on their TLS and on
    /// who is a node. An error is a message for the operator.
    pub connector: fn(&Node) -> Result<Option<Connector>, ErrorMessage>,
    /// Whether its commands hold keys, passwords or their hashes, which no log level may print.
    pub has_secrets: bool,
    /// Whether the service takes up to `max_connections` clients of its own at the client port.
    pub shares_client_port: bool,
    /// Returns the folders with durable data outside the log, given the node's directory. The node
    /// does not start while one is missing. The service must leave the folder and its marker in place.
    pub volumes: fn(&Path) -> Vec<Volume>,
    /// The part of the lifecycle that needs no running node.
    pub offline: Offline,
    /// Reads the state back from a backup. Unused if the lifecycle has external data.
    pub backup: StateBackup,
    /// Computes the state from a stopped node's log.
    pub replay: fn(&StoredLog) -> Result<Frozen, String>,
    /// Copies a stopped node's external data. Without it, backups of such a node are incomplete.
    pub save_stopped: Option<SaveStopped>,
    /// The reason why backups leave the service out, if they do.
    pub without_backup: Option<&'static str>,
    /// A service that `synod up` starts beside this one in a new cluster.
    pub brings: Option<&'static str>,
    /// Returns a paragraph that `synod up` prints, such as the addresses for clients.
    pub startup_text: Option<fn(&Startup<'_>) -> String>,
    /// Example HTTP requests that `synod up` prints, as path and body.
    pub tries: &'static [(&'static str, &'static str)],
    /// Commands that `synod up` prints: `{synod}` is the program, `{cluster}` the flag that names
    /// the cluster if one is needed, `{http}` the address of a node.
    pub hints: &'static [&'static str],
}

impl Service {
    /// A service whose log replicates the state `S`.
    pub const fn new<S: HostedState + Default>(profile: Profile, group: u32, seed: SeedFn) -> Self {
        Self {
            backup: StateBackup::unchanged::<S>(),
            replay: StoredLog::replay::<S>,
            ..Self::front_end(profile, group, seed)
        }
    }

    /// A service that serves the state of another one. Its group is reserved, and never started.
    pub const fn front_end(profile: Profile, group: u32, seed: SeedFn) -> Self {
        Self {
            profile,
            group: GroupId(group),
            other_groups: &[],
            seed,
            shown: |_, _| None,
            check_settings: |_| Ok(()),
            connector: |_| Ok(None),
            has_secrets: false,
            shares_client_port: false,
            volumes: |_| Vec::new(),
            offline: Offline::of::<Neutral>(),
            backup: StateBackup::STATELESS,
            replay: |_| Err("the service has no state of its own".into()),
            save_stopped: None,
            without_backup: None,
            brings: None,
            startup_text: None,
            tries: &[],
            hints: &[],
        }
    }

    /// Validates the service's configuration on the node with this file. Changes nothing.
    pub fn check(&self, file: &Node) -> Result<(), String> {
        let mut setup = Setup::new(&file.dir, file.cluster(), file.id());
        setup.lacks_http = file.me().http.is_none() && !file.joins_all_services();
        (self.check_settings)(file)?;
        Ok((self.offline.check)(&setup)?)
    }
}
