//! The problems that `status`, `doctor` and `/metrics` report.

use synod_engine::{Instant, NodeId};
use synod_lifecycle::Problem;
use synod_redis_core::{Map, ShardId};
use synod_redis_keyspace::Policy;

use crate::hosting::control::State;
use crate::hosting::history::{Lost, Trouble};

/// The part of its memory from which a copy counts as full.
const FULL_PERCENT: u64 = 95;
/// The part of its memory up to which the planner gives a host a further copy.
const ROOM_PERCENT: u64 = 90;

/// The problems of the node `me`. `policy` is its eviction policy.
pub(super) fn of_node(
    me: NodeId,
    map: &Map,
    state: &State,
    policy: Option<Policy>,
) -> Vec<Problem> {
    let (node, mut problems) = (me.0, Vec::new());
    if let Some(why) = &state.failure {
        problems.push(Problem::error(
            "cache_not_started",
            format!("node {node} does not serve the cache: {why}"),
            "free the port, or set another in `[cache]` of the node's file and restart the node",
        ));
    }
    let Some(host) = state.survey.host(me) else { return problems };
    if map.version > 0 && host.safe == Some(!map.safe) {
        problems.push(Problem::error(
            "mode_differs",
            format!("node {node} has safe = {}, but the cache runs with safe = {}", !map.safe, map.safe),
            "correct `safe` in `[cache]` of its file; to change the mode, set it on every node: the cache is \
             emptied when the last one restarts",
        ));
    }
    if let Some(policy) = policy.filter(|policy| map.safe && *policy != Policy::NoEviction) {
        problems.push(Problem::error(
            "mode_differs",
            format!(
                "node {node} has eviction = {policy}, which loses acknowledged writes of safe mode"
            ),
            "remove `eviction` from `[cache]` of its file, and restart it",
        ));
    }
    // Each copy has an equal share of the limit.
    let largest = host.copies.values().map(|copy| copy.used_bytes).max().unwrap_or(0);
    let is_full = host.max_memory_bytes > 0
        && largest * host.copies.len() as u64 >= host.max_memory_bytes / 100 * FULL_PERCENT;
    let evicts_any_key = |policy: &Policy| {
        matches!(policy, Policy::AllKeysLru | Policy::AllKeysLfu | Policy::AllKeysRandom)
    };
    if let Some(policy) = policy.filter(|policy| is_full && !evicts_any_key(policy)) {
        problems.push(Problem::warning(
            "memory_full",
            format!("node {node} is at its memory limit, where {policy} may refuse writes"),
            "raise `max_memory_bytes` in `[cache]`, add a node, or delete keys",
        ));
    } else if policy.is_some_and(|policy| !evicts_any_key(&policy))
        && map.hosts.len() > 2
        && (1..largest * 3 / ROOM_PERCENT * 100).contains(&host.max_memory_bytes)
    {
        problems.push(Problem::warning(
            "no_room_for_repair",
            format!("node {node} has no room for a third copy, so a shard would stay without a replica if another node failed"),
            "raise `max_memory_bytes` in `[cache]`, or add a node",
        ));
    }
    problems
}

/// `failures` are the hosts that this one could not reach. Those that are down are no news.
pub(super) fn of_forwarding(
    me: NodeId,
    mut failures: Vec<(NodeId, String)>,
    state: &State,
) -> Option<Problem> {
    failures.retain(|(node, _)| state.survey.host(*node).is_some());
    let problem = Problem::warning(
        "cannot_forward",
        format!("node {} cannot forward commands from its plain port to nodes that are up", me.0),
        "check the way to their peer ports, and this node's limits on open files and local ports",
    );
    let described = failures.iter().map(|(node, why)| format!("node {}: {why}", node.0));
    (!failures.is_empty()).then(|| problem.affecting(failures.len() as u64, described))
}

pub(super) fn of_splitting(map: &Map) -> Option<Problem> {
    map.splits_transactions().then(|| {
        Problem::warning(
            "transactions_split",
            "the plain port splits a transaction on several slots, so other clients can see half of it",
            "move such clients to the durable mode, and set `split_transactions = false` in `[cache]`; \
             `true` keeps the splitting without this warning",
        )
    })
}

pub(super) fn of_cache(map: &Map, state: &State, now: Instant) -> Vec<Problem> {
    let history = &state.history;
    if map.version == 0 {
        let problem = Problem::error(
            "cache_not_started",
            "the cache has not started: too few nodes serve it",
            "start every node, with \"cache\" among its services",
        );
        return Vec::from_iter(history.has_started.then_some(problem));
    }
    let down = Problem::error(
        "shard_down",
        "shards have no primary, and their keys are unavailable",
        "start their nodes; if those are lost, `synod members remove` starts the shards again without keys",
    );
    let unreplicated = Problem::warning(
        "no_replica",
        "shards have no replica in sync, and would lose their keys with their primary",
        "start the missing node; otherwise another node gets a replica after `replace_after_ms`, if it has room",
    );
    let emptied = Problem::warning(
        "data_lost",
        "shards started empty within the last 10 minutes, because all their copies were lost",
        "clients must write their keys again; restart nodes one at a time, each once the last is ready",
    );
    let outdated = Problem::warning(
        "writes_lost",
        "shards may have lost acknowledged writes within the last 10 minutes, because no copy was in sync",
        "check the holders of locks; restart nodes one at a time, each once the last is ready",
    );
    let found = [
        (down, history.troubled(Trouble::NoPrimary, now)),
        (unreplicated, history.troubled(Trouble::NoReplica, now)),
        (emptied, history.lost(Lost::Keys, now)),
        (outdated, history.lost(Lost::Writes, now)),
    ];
    let found = found.into_iter().filter(|(_, shards)| !shards.is_empty());
    found.map(|(problem, shards)| affecting(problem, &shards, map)).collect()
}

/// Lists `shards` in `problem`, with their slots and nodes.
pub(super) fn affecting(problem: Problem, shards: &[ShardId], map: &Map) -> Problem {
    let describe = |id: &ShardId| {
        let nodes = Vec::from_iter(map.shards.get(id)?.copies.iter().map(|node| node.0));
        Some(format!("shard {id} ({} slots, nodes {nodes:?})", map.slot_count(*id)))
    };
    problem.affecting(shards.len() as u64, shards.iter().filter_map(describe))
}
