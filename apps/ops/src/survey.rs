//! Finds the nodes of a cluster and collects their `/status`.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::target::Target;
use synod_http::status::{Member, Status};
use synod_net::Outcome;
use synod_net::http::StatusCode;

use crate::http::{get, get_json, json_of, of_any_cluster};

/// Whether the node belongs to another founding than the file of `target` names.
fn is_of_other_founding(status: &Status, target: &Target) -> bool {
    let named = target.cluster.as_ref().and_then(|file| file.founding);
    named.zip(status.founding.as_ref()).is_some_and(|(named, own)| named.to_string() != *own)
}

fn is_same_process(one: &Status, other: &Status) -> bool {
    (one.node, &one.incarnation, one.pid) == (other.node, &other.incarnation, other.pid)
}

/// A node that has answered.
#[derive(Clone, Default)]
pub(crate) struct Node {
    pub(crate) address: String,
    pub(crate) status: Status,
}

/// All nodes that could be found.
#[derive(Default)]
pub(crate) struct Survey {
    /// The nodes that responded, sorted by id. Never empty.
    pub(crate) nodes: Vec<Node>,
    /// The addresses that did not respond, each with the reason.
    pub(crate) silent: BTreeMap<String, String>,
    /// The silent addresses at which a node of another cluster has responded.
    pub(crate) foreign: Vec<String>,
    /// Whether a node runs, but has failed the TLS handshake.
    pub(crate) has_tls_fault: bool,
    /// The text with which a node has refused this caller.
    refusal: Option<String>,
    /// The members, according to the best-informed node.
    pub(crate) members: Vec<Member>,
}

impl Survey {
    /// Asks the nodes that `target` names, and the members that those name. Nodes of another
    /// founding are left out here, because routes such as `/backup` serve callers of any founding.
    pub(crate) async fn of(target: &Target) -> Result<Self> {
        let mut survey = Self::with_other_foundings(target).await?;
        survey.nodes.retain(|node| !is_of_other_founding(&node.status, target));
        Ok(survey)
    }

    /// Like [`of`](Self::of), but keeps the nodes of other foundings. Fails if only such nodes answer.
    pub(crate) async fn with_other_foundings(target: &Target) -> Result<Self> {
        let mut survey = Self::default();
        survey.ask(target, target.http_addresses()?).await;
        let newest =
            survey.nodes.iter().max_by_key(|node| (node.status.log.term, node.status.log.commit));
        let Some(newest) = newest else {
            if let Some(refusal) = survey.refusal {
                return Err(Failure::new(Exit::NotDone, format!("{refusal}; nothing was changed")));
            }
            let whys: Vec<_> =
                survey.silent.iter().map(|(at, why)| format!("{at}: {why}")).collect();
            return Err(Failure::unreachable(format!("no node answers: {}", whys.join("; "))));
        };
        if survey.nodes.iter().all(|node| is_of_other_founding(&node.status, target)) {
            let found = newest.status.founding.as_deref().unwrap_or_default().escape_debug();
            let what = format!(
                "{} belongs to founding {found}, and no node of the founding in cluster.toml \
                 answers; nothing was changed; if the cluster was founded again on purpose, delete \
                 the line `#:founding` from that file",
                newest.address
            );
            return Err(Failure::new(Exit::Unreachable, what));
        }

        let members = get_json(target, &newest.address, "/members");
        survey.members = members.await.unwrap_or_default();
        let others = survey.members.iter().filter(|member| survey.node(member.node).is_none());
        let others = others.filter_map(|member| member.http.clone());
        let others = others.filter(|address| !survey.silent.contains_key(address)).collect();
        survey.ask(target, others).await;
        survey.nodes.sort_by_key(|node| node.status.node);
        Ok(survey)
    }

    /// Whether a node that `target` names fails the TLS handshake. Unlike a whole survey, this cannot fail.
    pub(crate) async fn finds_tls_fault(target: &Target) -> bool {
        let mut survey = Self::default();
        survey.ask(target, target.http_addresses().unwrap_or_default()).await;
        survey.has_tls_fault
    }

    async fn ask(&mut self, target: &Target, addresses: Vec<String>) {
        let ask = async |address: &String| match get(target, address, "/status").await {
            Ok(response) => {
                let is_refused = response.status() == StatusCode::FORBIDDEN;
                (json_of::<Status>(response).await, false, is_refused)
            }
            Err(error) => (Err(error.reason.into()), error.outcome == Outcome::Denied, false),
        };
        let answers = of_any_cluster(join_all(addresses.iter().map(ask))).await;
        for (address, (answer, is_tls_fault, is_refused)) in addresses.into_iter().zip(answers) {
            self.has_tls_fault |= is_tls_fault;
            let named = target.cluster.as_ref().map(|file| format!("{:016x}", file.cluster));
            let cluster = named.or_else(|| Some(self.nodes.first()?.status.cluster.clone()));
            match answer {
                Ok(status) if cluster.is_some_and(|cluster| cluster != status.cluster) => {
                    let why =
                        format!("the node belongs to cluster {}", status.cluster.escape_debug());
                    self.foreign.push(address.clone());
                    self.silent.insert(address, why);
                }
                // A node has several addresses.
                Ok(status)
                    if self.nodes.iter().any(|known| is_same_process(&known.status, &status)) => {}
                Ok(status) => self.nodes.push(Node { address, status }),
                Err(why) => {
                    if is_refused {
                        self.refusal = Some(why.to_string());
                    }
                    self.silent.insert(address, why.into());
                }
            }
        }
    }

    pub(crate) fn node(&self, id: u64) -> Option<&Status> {
        self.nodes.iter().map(|node| &node.status).find(|status| status.node == id)
    }

    /// The founding of `node`, and the incarnations of it and of the peers that accept it. A node that
    /// is left from an earlier founding may answer too, but refuses the new directories.
    pub(crate) fn incarnations_around(&self, node: &Status) -> BTreeSet<String> {
        let is_connected = |from: &Status, to: &Status| {
            from.peers.iter().any(|peer| peer.node == to.node && peer.connected)
        };
        let others = self.nodes.iter().map(|other| &other.status);
        let peers = others.filter(|other| is_connected(node, other) && is_connected(other, node));
        let incarnations = peers.chain([node]).map(|status| status.incarnation.clone());
        incarnations.chain(node.founding.clone()).collect()
    }

    /// The services that any node takes part in.
    pub(crate) fn services(&self) -> BTreeSet<&str> {
        let names = self.nodes.iter().flat_map(|node| node.status.services.keys());
        names.map(String::as_str).collect()
    }
}
