//! `synod members list`: the members of a cluster, with their addresses and replication progress.

use comfy_table::Cell;
use serde_json::json;
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_cli::target::Target;
use synod_client::{NodeReport, Nodes};
use synod_consensus::{Member, MemberRole};

struct Row<'a> {
    member: &'a Member,
    role: &'static str,
    /// Number of committed entries that the member has not applied yet.
    lag: Option<u64>,
    peer: Option<String>,
    client: Option<String>,
    incarnation: Option<String>,
}

pub(super) fn show(nodes: &Nodes, target: &Target, json: bool) {
    let Some(leader) = nodes.leader() else { return };
    let rows = leader.log.members.iter().map(|member| Row::of(member, leader, nodes, target));
    if json {
        rows.for_each(|row| print_json(&row.as_json(leader)));
        return;
    }
    let mut table =
        table(&["node", "seat", "priority", "role", "lag", "peers", "clients", "incarnation"]);
    for row in rows {
        let or_dash = |text: Option<String>| Cell::new(text.unwrap_or("-".to_owned()));
        let is_hidden = row.is_hidden();
        table.add_row([
            Cell::new(row.member.node.0),
            Cell::new(row.member.seat.name()),
            Cell::new(row.member.priority),
            Cell::new(row.role),
            or_dash(row.lag.map(|lag| lag.to_string())),
            or_dash(row.peer),
            if is_hidden { Cell::new("hidden") } else { or_dash(row.client) },
            or_dash(row.incarnation),
        ]);
    }
    outln!("{table}");
}

impl<'a> Row<'a> {
    /// Addresses of added members come from the log. Those of founding members come from their own
    /// report, or from the configuration.
    fn of(member: &'a Member, leader: &NodeReport, nodes: &Nodes, target: &Target) -> Self {
        let report = nodes.report(member.node);
        let contact = member.contact.as_ref().or(report.map(|report| &report.contact));
        let configured = target.cluster.iter().flat_map(|cluster| &cluster.nodes);
        let configured = configured.clone().find(|node| node.id == member.node.0);
        let client = contact.filter(|contact| contact.serves_clients());
        let client = client.map(|contact| contact.client_address.clone());
        let or_configured = contact.is_none().then_some(configured).flatten();
        let (role, behind) = role_and_lag(member, leader);
        Self {
            member,
            role,
            lag: behind.map(|behind| report.map_or(behind, |report| nodes.lag(report))),
            peer: contact.map(|it| it.address.clone()).or(or_configured.map(|it| it.peer.clone())),
            client: client.or(or_configured.map(|it| it.client.clone())),
            incarnation: contact.map(|contact| format!("{:016x}", contact.incarnation.0)),
        }
    }

    fn is_hidden(&self) -> bool {
        self.member.contact.as_ref().is_some_and(|contact| !contact.serves_clients())
    }

    fn as_json(&self, leader: &NodeReport) -> serde_json::Value {
        json!({
            "node": self.member.node.0,
            "seat": self.member.seat.name(),
            "priority": self.member.priority,
            "role": self.role,
            "lag": self.lag,
            "peer": self.peer,
            "client": self.client,
            "hidden": self.is_hidden(),
            "incarnation": self.incarnation,
            "settled": leader.log.members_settled,
        })
    }
}

/// A member's role, and the number of committed entries that it lacks according to the leader.
fn role_and_lag(member: &Member, leader: &NodeReport) -> (&'static str, Option<u64>) {
    if member.node == leader.log.node {
        return ("leader", Some(0));
    }
    match leader.log.peers.iter().find(|peer| peer.node == member.node) {
        Some(peer) if !peer.heard => ("silent", None),
        Some(peer) if peer.installs => ("gets a snapshot", None),
        Some(_) if member.seat == MemberRole::Arbiter => ("votes only", None),
        Some(peer) => ("follower", Some(leader.log.commit.0.saturating_sub(peer.matched.0))),
        None => ("unknown", None),
    }
}
