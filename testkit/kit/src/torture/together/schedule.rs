//! The order in which services are greedy.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use synod_engine::Random;

use super::Named;
use crate::torture::tenant::{Resource, Tenant};
use crate::torture::{Error, Result};

/// The greed of one service for one resource.
#[derive(Clone, Copy)]
pub(super) struct Greed {
    pub(super) service: &'static str,
    pub(super) tenant: &'static Tenant,
    pub(super) resource: Resource,
}

impl Greed {
    pub(super) fn name(&self) -> String {
        format!("{}:{}", self.service, self.resource.name())
    }

    fn matches(&self, word: &str) -> bool {
        [self.service, self.resource.name(), &self.name()].contains(&word)
    }
}

/// An endless cycle of greeds.
pub(super) struct Schedule {
    greeds: Vec<Greed>,
    position: AtomicUsize,
}

impl Schedule {
    /// Orders the greeds that match a word of `wanted`, or all if there is none.
    pub(super) fn new(tenants: &[Named], wanted: &[String], seed: u64) -> Result<Self> {
        let mut greeds = Vec::new();
        for &(service, tenant) in tenants {
            greeds.extend(tenant.greeds.iter().map(|&resource| Greed {
                service,
                tenant,
                resource,
            }));
        }
        let is_unknown = |word: &&String| !greeds.iter().any(|greed| greed.matches(word));
        if let Some(word) = wanted.iter().find(is_unknown) {
            let names = Vec::from_iter(greeds.iter().map(Greed::name)).join(", ");
            return Err(Error::usage(format!(
                "there is no greed `{word}`; the greeds are {names}"
            )));
        }
        greeds.retain(|greed| wanted.is_empty() || wanted.iter().any(|word| greed.matches(word)));

        let mut random = Random::new(seed);
        greeds.sort_by_cached_key(|_| random.bits());

        // The resources take turns, so that a short run covers them all.
        let mut turns = BTreeMap::new();
        greeds.sort_by_cached_key(|greed| {
            *turns.entry(greed.resource).and_modify(|turn| *turn += 1).or_insert(0)
        });
        Ok(Self { greeds, position: AtomicUsize::new(0) })
    }

    pub(super) fn next(&self) -> Greed {
        self.greeds[self.position.fetch_add(1, Ordering::Relaxed) % self.greeds.len()]
    }
}
