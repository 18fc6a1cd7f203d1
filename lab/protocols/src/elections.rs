//! Leader elections, and what the simple ones share.

pub(crate) mod bully;
pub(crate) mod maximum;
pub(crate) mod mongodb;
pub(crate) mod redis;
pub(crate) mod ring;
pub(crate) mod zookeeper;

use serde::Serialize;
use serde_json::{Value, json};
use synod_election::{Elects, Request};
use synod_engine::{Engine, NodeId, Token, Violation};
use synod_error::ErrorMessage;
use synod_lab::{Action, Goal, SimOf, System};

use crate::traffic::{RECOUNT, Traffic};
use crate::words::{only_node, unknown};

/// The actions that [`act`] carries out.
const ACTIONS: &[Action] = &[Action::on_node("elect", "Start an election"), RECOUNT];

const ONE_LEADER_PER_EPOCH: (&str, &str) =
    ("One leader per epoch", "No two nodes ever lead in the same epoch.");

const EPOCHS_RISE: (&str, &str) =
    ("Epochs rise", "A node never goes back to the leader of an earlier epoch.");

const ONE_SIDE_LEADS: (&str, &str) =
    ("One side leads", "Not guaranteed: when the network splits, only one side has a leader.");

const ALL_FOLLOW_ONE_LEADER: Goal =
    Goal::new("All follow one leader", "All running nodes follow the same running leader.", 10_000);

/// Checks [`ALL_FOLLOW_ONE_LEADER`], given the leader of each running node.
fn disagreement(leaders: &[(NodeId, Option<NodeId>)]) -> Vec<Violation> {
    let reason = leaders.iter().find_map(|(node, leader)| match leader {
        None => Some(format!("{node} has no leader")),
        Some(leader) if leaders.iter().all(|(running, _)| running != leader) => {
            Some(format!("{node} follows {leader}, which is down"))
        }
        Some(leader) => (Some(*leader) != leaders[0].1)
            .then(|| format!("{} and {node} follow different leaders", leaders[0].0)),
    });
    Vec::from_iter(reason.map(|reason| ALL_FOLLOW_ONE_LEADER.unmet(reason)))
}

/// Checks [`ALL_FOLLOW_ONE_LEADER`].
fn unmet_goals<S: System<Engine: Elects>>(sim: &SimOf<S>) -> Vec<Violation> {
    let leaders = sim
        .engines()
        .map(|(node, engine)| (node, engine.leadership().map(|leadership| leadership.leader)));
    disagreement(&leaders.collect::<Vec<_>>())
}

/// The engine's own view, or only the role `down`.
fn view<S: System>(sim: &SimOf<S>, node: NodeId) -> Value
where
    S::Engine: Elects<View: Serialize>,
{
    sim.engine(node).map_or_else(|| json!({ "role": "down" }), |engine| json!(engine.view()))
}

/// The nodes that consider themselves the leader.
fn leaders<S: System<Engine: Elects>>(sim: &SimOf<S>) -> Vec<NodeId> {
    let leads = |(node, engine): (NodeId, &S::Engine)| {
        engine.leadership().map(|leadership| leadership.leader).filter(|leader| *leader == node)
    };
    sim.engines().filter_map(leads).collect()
}

fn overview<S: System<Engine: Elects>>(sim: &SimOf<S>, traffic: &Traffic) -> Value {
    json!({ "leaders": leaders::<S>(sim), "messages": traffic })
}

/// Checks [`ONE_SIDE_LEADS`]. Two leaders that can reach each other only have yet to hear it.
fn check<S: System<Engine: Elects>>(sim: &SimOf<S>) -> Vec<Violation> {
    let leaders = leaders::<S>(sim);
    let mut rivals = sim.parted_links().into_iter();
    let rivals = rivals.find(|(one, other)| leaders.contains(one) && leaders.contains(other));
    let violation = |(one, other)| Violation {
        invariant: ONE_SIDE_LEADS.0,
        detail: format!("{one} and {other} both lead, and cannot reach each other"),
    };
    rivals.map(violation).into_iter().collect()
}

fn act<S: System<Engine: Elects<Request = Request>>>(
    sim: &mut SimOf<S>,
    traffic: &mut Traffic,
    name: &str,
    words: &[&str],
) -> Result<String, ErrorMessage> {
    match name {
        "elect" => {
            let node = only_node::<S>(sim, words)?;
            sim.request(node, Token(0), Request::Elect);
            Ok(format!("An operator asked {node} for an election."))
        }
        "recount" => traffic.recount(words),
        _ => Err(unknown(name)),
    }
}
