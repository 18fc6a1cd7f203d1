//! Shows which service uses how much of a node's resources, for `status` and `doctor`.
//!
//! The figures are the gauges named `budget_…` in a node's health. Older nodes have none.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use comfy_table::Table;
use synod_io::size;
use synod_lifecycle::NodeHealth;

/// The figures of one node, by service and by name, such as `disk_used_bytes`.
pub type Usage<'a> = BTreeMap<&'a str, BTreeMap<&'a str, u64>>;

/// Maximum number of services in a row of the table.
const MAX_SERVICES: usize = 3;

/// Each resource, with the unit at the end of its figures' names.
const RESOURCES: [(&str, &str); 4] =
    [("disk", "_bytes"), ("memory", "_bytes"), ("buffers", "_bytes"), ("connections", "")];

/// The figures in a node's health, if it has any.
pub fn of(health: &NodeHealth) -> Option<Usage<'_>> {
    let mut usage = Usage::new();
    for (name, service) in &health.services {
        for gauge in &service.health.gauges {
            if let Some(figure) = gauge.name.strip_prefix("budget_") {
                usage.entry(name).or_default().insert(figure, gauge.value);
            }
        }
    }
    (!usage.is_empty()).then_some(usage)
}

/// A table of the largest users of each resource on each node, if any is in use.
pub fn table(nodes: &BTreeMap<u64, Usage<'_>>) -> Option<Table> {
    // Scripts find the rows of nodes and services by their first word, so neither comes first here.
    let mut table = crate::output::table(&["resource", "node", "used by (% of its limit)"]);
    for (resource, unit) in RESOURCES {
        for (node, usage) in nodes {
            let users = users(usage, resource, unit);
            if !users.is_empty() {
                table.add_row([resource.to_owned(), node.to_string(), users.join(", ")]);
            }
        }
    }
    (!table.is_empty()).then_some(table)
}

/// Describes the users of one resource: the largest services, then the node's own files.
fn users(usage: &Usage<'_>, resource: &str, unit: &str) -> Vec<String> {
    let format =
        |amount: u64| if unit.is_empty() { amount.to_string() } else { size::format(amount) };
    let services = usage.iter().filter_map(|(service, figures)| {
        let figure = |name| figures.get(&*format!("{resource}_{name}{unit}")).copied();
        Some((service, figure("used").filter(|used| *used > 0)?, figure("limit")))
    });
    let mut services: Vec<_> = services.collect();
    services.sort_by_key(|(_, used, _)| Reverse(*used));

    let mut users = Vec::new();
    for (service, used, limit) in services.iter().take(MAX_SERVICES) {
        users.push(match limit.and_then(|limit| used.saturating_mul(100).checked_div(limit)) {
            None | Some(0) => format!("{service} {}", format(*used)),
            Some(percent) => format!("{service} {} ({percent} %)", format(*used)),
        });
    }
    let others = services.iter().skip(MAX_SERVICES).map(|(_, used, _)| *used);
    users.extend(others.reduce(u64::saturating_add).map(|used| format!("others {}", format(used))));

    if let ("disk", Some(figures)) = (resource, usage.get("cluster")) {
        for (name, figure) in [("log", "log_bytes"), ("held in advance", "held_bytes")] {
            users.extend(figures.get(figure).map(|bytes| format!("{name} {}", format(*bytes))));
        }
    }
    users
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_services_and_the_log_are_named() {
        let disk = |used, limit| [("disk_used_bytes", used), ("disk_limit_bytes", limit)].into();
        let usage = Usage::from([
            ("auth", disk(1, 100)),
            ("cluster", [("log_bytes", 2048), ("connections_used", 7)].into()),
            ("fs", disk(5, 0)),
            ("kv", disk(9, u64::MAX)),
            ("queue", disk(2, 100)),
            ("redis", disk(150, 200)),
        ]);
        let expected = ["redis 150 B (75 %)", "kv 9 B", "fs 5 B", "others 3 B", "log 2.0 KiB"];
        assert_eq!(users(&usage, "disk", "_bytes"), expected);
        assert_eq!(users(&usage, "connections", ""), ["cluster 7"]);
        assert_eq!(table(&[(1, usage)].into()).unwrap().row_count(), 2);
    }

    #[test]
    fn older_nodes_show_nothing() {
        let mut health = NodeHealth::default();
        health.services.entry("kv".into()).or_default();
        assert_eq!(of(&health), None);
        assert!(table(&BTreeMap::new()).is_none());
    }
}
