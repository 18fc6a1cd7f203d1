//! The environment in which the services of a node create their groups.

use std::any::Any;

use synod_cluster::config::STORE;
use synod_engine::GroupId;
use synod_engines::EngineName;
use synod_engines::settings::LogSettings;
use synod_hosted_logs::create_log;
use synod_http::backup::Sources;
use synod_log::Part;
use synod_runtime::{AnyNode, AnySeed, DiskReserve, HostedDuties, HostedState, NodeConfig, Reply};

use crate::{Front, Node, Open, Service};

/// The environment shared by the services of a node.
pub struct Base<'a> {
    /// The node's identity and data directory.
    pub node: &'a NodeConfig,
    /// The node's file, if it was started from one.
    pub file: Option<&'a Node>,
    /// The replicated log of all groups.
    pub engine: EngineName,
    /// The node's part in each group.
    pub part: Part,
    pub settings: &'a LogSettings,
    /// The limit on what the service that is being created writes to the node's disk.
    pub reserve: DiskReserve,
    /// The services that this node hosts.
    pub hosted: Vec<&'static Service>,
    /// The names of all services of this program.
    pub known: Vec<&'static str>,
    /// The group that has the list of members. All others follow it.
    pub members_group: GroupId,
    /// That group's initial state, if the program made it in order to subscribe to it.
    pub members_state: Option<Box<dyn Any>>,
    /// Returns the contents of a backup of the running node, for protocols that offer one.
    pub backup_sources: fn(&AnyNode, &Node) -> Result<Sources, String>,
    /// The fronts that were added so far.
    pub fronts: &'a mut Vec<Open>,
}

impl Base<'_> {
    /// Creates the groups of all hosted services.
    /// Errors: the message of the first service that cannot start.
    pub fn seed_all(mut self) -> Result<Vec<AnySeed>, String> {
        let mut seeds = Vec::new();
        for service in self.hosted.clone() {
            self.front(move |node, _| {
                Ok(Front { shown: (service.shown)(node, service.group), ..Front::default() })
            });
            self.reserve = self.reserve.for_service(service.profile.name);
            seeds.extend((service.seed)(&mut self, service)?);
        }
        Ok(seeds)
    }

    /// Adds a front, which is [opened](Open) once the node runs.
    pub fn front(
        &mut self,
        open: impl FnOnce(&mut AnyNode, &Node) -> Result<Front, String> + 'static,
    ) {
        self.fronts.push(Box::new(open));
    }

    /// A group on the node's replicated log, with the members of the cluster. It starts as `empty`,
    /// replies through `R`, and runs the duties `D` on its leader.
    pub fn seed<S, R, D>(&self, service: &Service, empty: S) -> AnySeed
    where
        S: HostedState,
        R: Reply<S>,
        D: HostedDuties<S>,
    {
        self.seed_with::<S, R, D>(service, empty, &self.log_settings(service))
    }

    /// As [`seed`](Self::seed), for a service that changes its [settings](Self::log_settings).
    pub fn seed_with<S, R, D>(&self, service: &Service, empty: S, settings: &LogSettings) -> AnySeed
    where
        S: HostedState,
        R: Reply<S>,
        D: HostedDuties<S>,
    {
        let group = service.group;
        let log = create_log(self.engine, self.part.clone(), settings);
        let seed = AnySeed::on_log::<S, R, D>(group, log, empty);
        let seed = seed.named(service.profile.name, self.engine.name()).contains_panics();
        let schedule = self.file.map(|file| file.limits.compare_schedule());
        let seed = seed.compared(schedule.unwrap_or_default()).with_secrets(service.has_secrets);
        if group == self.members_group { seed } else { seed.follows(self.members_group) }
    }

    /// The settings of a service's log.
    pub fn log_settings(&self, service: &Service) -> LogSettings {
        let mut settings = self.settings.clone();
        let name = service.profile.name;
        // A node that serves strangers writes its logins to the store, also as a follower.
        let is_insecure = |file: &Node| file.plain_access().is_ok_and(|rule| rule.is_insecure());
        let shares_logins = name == STORE && self.file.is_some_and(is_insecure);
        if shares_logins || self.hosted.iter().any(|other| other.profile.forwards.contains(&name)) {
            settings.forward_proposals.get_or_insert(true);
        }
        settings
    }
}
