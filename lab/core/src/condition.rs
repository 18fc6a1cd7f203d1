//! Conditions on the state of nodes, for `expect` and `run until`.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use serde_json::Value;
use synod_engine::NodeId;
use synod_error::{ErrorMessage, bail};

use crate::cluster::Cluster;
use crate::words::{node, nodes};

/// Each operator, and the results of a comparison that satisfy it. Longer ones come first.
const OPERATORS: [(&str, &[Ordering]); 6] = [
    ("!=", &[Less, Greater]),
    ("<=", &[Less, Equal]),
    (">=", &[Greater, Equal]),
    ("=", &[Equal]),
    ("<", &[Less]),
    (">", &[Greater]),
];

/// Facts about some nodes, or about the system's overview.
#[derive(Clone, Debug)]
pub struct Condition {
    subject: Subject,
    facts: Vec<String>,
}

#[derive(Clone, Debug)]
enum Subject {
    Overview,
    Nodes(Vec<NodeId>),
    /// At least one node that is up.
    Any,
    /// All nodes that are up.
    All,
}

impl Condition {
    pub(crate) fn parse(command: &str, words: &[&str]) -> Result<Self, ErrorMessage> {
        let named = words.iter().take_while(|word| node(word).is_ok()).count();
        let (subject, facts) = match words {
            ["any", facts @ ..] => (Subject::Any, facts),
            ["all", facts @ ..] => (Subject::All, facts),
            _ if named == 0 => (Subject::Overview, words),
            _ => (Subject::Nodes(nodes(&words[..named])?), &words[named..]),
        };
        if facts.is_empty() {
            bail!("{command} takes nodes and facts");
        }
        Ok(Self { subject, facts: facts.iter().map(|fact| (*fact).into()).collect() })
    }

    /// Describes the first fact that does not hold, if any.
    pub(crate) fn mismatch(&self, cluster: &dyn Cluster) -> Result<Option<String>, ErrorMessage> {
        let up = || cluster.nodes().into_iter().filter(|node| cluster.is_up(*node)).collect();
        let nodes = match &self.subject {
            Subject::Overview => return self.mismatch_of(cluster, None),
            Subject::Nodes(nodes) => nodes.clone(),
            Subject::Any | Subject::All => up(),
        };
        let is_any = matches!(self.subject, Subject::Any);
        for node in nodes {
            cluster.require(node)?;
            match self.mismatch_of(cluster, Some(node))? {
                None if is_any => return Ok(None),
                Some(mismatch) if !is_any => return Ok(Some(format!("{node}: {mismatch}"))),
                _ => {}
            }
        }
        Ok(is_any.then(|| format!("expected {} at some node", self.facts.join(" "))))
    }

    fn mismatch_of(
        &self,
        cluster: &dyn Cluster,
        node: Option<NodeId>,
    ) -> Result<Option<String>, ErrorMessage> {
        let view = node.map_or_else(|| cluster.overview(), |node| cluster.view(node));
        let value = |path: &str| {
            let own = node.and_then(|node| cluster.fact(node, path));
            own.unwrap_or_else(|| look_up(&view, path))
        };
        for fact in &self.facts {
            let (holds, found) = match (comparison(fact), node) {
                (Some((path, accepted, wanted)), _) => {
                    let found = value(path);
                    (compare(&found, wanted, accepted), format!("{path}={found}"))
                }
                (None, Some(node)) => {
                    let state = if cluster.is_up(node) { "up" } else { "down" };
                    let is_role = state == "up" && !["up", "down"].contains(&&fact[..]);
                    let found = if is_role { value("role") } else { state.into() };
                    (found == *fact, found)
                }
                (None, None) => bail!("{fact:?} needs a node, or a value as in a=1"),
            };
            if !holds {
                return Ok(Some(format!("expected {fact}, found {found}")));
            }
        }
        Ok(None)
    }
}

/// Splits a fact into its path, the results that its operator accepts, and its value.
fn comparison(fact: &str) -> Option<(&str, &'static [Ordering], &str)> {
    let (path, rest) = fact.split_at(fact.find(['=', '!', '<', '>'])?);
    OPERATORS.iter().find_map(|(sign, accepted)| Some((path, *accepted, rest.strip_prefix(sign)?)))
}

/// The value at a dotted path, as text. `none` if there is no such value.
fn look_up(view: &Value, path: &str) -> String {
    let mut value = view;
    for name in path.split('.') {
        value = match value {
            Value::Array(items) if name == "length" => return items.len().to_string(),
            Value::Object(fields) if name == "length" && !fields.contains_key(name) => {
                return fields.len().to_string();
            }
            Value::Array(_) => &value[name.parse().unwrap_or(usize::MAX)],
            _ => &value[name],
        };
    }
    spell(value)
}

fn spell(value: &Value) -> String {
    match value {
        Value::Null => "none".into(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(spell).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// Compares numbers by value. Other text is only equal or unequal, and `n1` equals `1`.
fn compare(found: &str, wanted: &str, accepted: &[Ordering]) -> bool {
    let plain = |text: &str| {
        let item = |item: &str| node(item).map_or_else(|_| item.into(), |id| id.0.to_string());
        text.split(',').map(item).collect::<Vec<String>>().join(",")
    };
    let (found, wanted) = (plain(found), plain(wanted));
    let integers = found.parse::<i128>().ok().zip(wanted.parse().ok()).map(|(a, b)| a.cmp(&b));
    let reals = || found.parse::<f64>().ok()?.partial_cmp(&wanted.parse().ok()?);
    match integers.or_else(reals) {
        Some(order) => accepted.contains(&order),
        None if found == wanted => accepted == [Equal],
        None => accepted == [Less, Greater],
    }
}
