//! The forwarders and DNS servers that use the addresses of apps, at their worst: they never forget a
//! route, and use each confirmation for as long as they may.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_tasks_core::BUILT_IN;
use synod_tasks_core::routes::{PortBinding, Validity};

use crate::checker::require;
use crate::node::Request;
use crate::world::Host;

const REACHES_ITS_APP: &str = "no connection reaches another app";
/// Interval between the questions to one agent.
const ASK_MS: u64 = 2_000;
/// Time for which a probe and then a DNS answer outlive the confirmation.
const CACHED_MS: u64 = 2_000;

/// The users of the addresses of one machine.
#[derive(Default)]
pub(crate) struct Clients {
    /// Every claim that a route has had, with the start of its last confirmed question.
    claims: BTreeMap<PortBinding, Option<u64>>,
    asked_ms: u64,
}

impl Host<'_, '_> {
    /// Connects to each address of a machine that may be used.
    pub(crate) fn tick_clients(&mut self, number: usize) {
        let now_ms = self.now_ms();
        let machine = &self.world.machines[number];
        let usable = machine.clients.claims.iter().filter(|(_, asked_ms)| {
            asked_ms.is_some_and(|asked_ms| {
                Validity::at((now_ms - asked_ms).saturating_sub(CACHED_MS)) != Validity::Expired
            })
        });
        let mut result = Ok(());
        for (claim, _) in usable {
            let mut tasks = machine.running();
            let listener =
                tasks.find(|task| task.resources.ports().any(|port| port == u32::from(claim.port)));
            let Some(task) = listener else { continue };
            self.context.reached("a connection reached its app");
            let is_intended = &*task.key.0 == BUILT_IN && *task.name == *claim.app;
            result = result.and(require(is_intended, REACHES_ITS_APP, (claim, &task.key)));
        }
        self.check(result);

        if now_ms >= self.world.machines[number].clients.asked_ms + ASK_MS {
            self.ask_agent(number, now_ms);
        }
    }

    /// Learns the current routes, and asks the agent about all routes so far.
    fn ask_agent(&mut self, number: usize, now_ms: u64) {
        let registry = self.world.checker.availability.registry();
        let table = Arc::new(registry.routes());
        let records = registry.apps.values().flat_map(|app| registry.ready_targets(app));
        let targets = records.chain(table.values().flat_map(|(_, targets)| targets.clone()));

        let machine = &mut self.world.machines[number];
        for target in targets {
            if target.host == machine.info.hostname {
                machine.clients.claims.entry(target.claim).or_default();
            }
        }
        machine.clients.asked_ms = now_ms;
        let claims: Vec<_> = machine.clients.claims.keys().cloned().collect();
        let is_misleading = |claim: &PortBinding| {
            let mut others = machine.running().filter(|task| *task.name != *claim.app);
            others.any(|task| task.resources.ports().any(|port| port == u32::from(claim.port)))
        };
        if claims.iter().any(is_misleading) {
            self.context.reached("an old route named the port of another app");
        }
        self.request(Request::Confirm { claims, table, asked_ms: now_ms });
    }

    /// Handles the agent's answer. Denials are lost.
    pub(crate) fn note_confirmed(
        &mut self,
        number: usize,
        claims: Vec<PortBinding>,
        asked_ms: u64,
    ) {
        let known = &mut self.world.machines[number].clients.claims;
        known.extend(claims.into_iter().map(|claim| (claim, Some(asked_ms))));
    }
}
