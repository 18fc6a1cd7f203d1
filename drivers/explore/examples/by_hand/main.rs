//! Compares two explorations of Basic Paxos with two clients and three servers: the production
//! engine, and a model written by hand for the checker. Shows how much more the engine costs, and
//! why it has more states.
//!
//! `cargo run --release -p synod-explore --example by_hand [rounds]`

mod server;

use std::num::NonZeroUsize;
use std::time::Duration;

use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};
use server::Habits;
use stateright::{Checker as _, Model as _};
use synod_engine::{NodeId, Unchecked};
use synod_explore::{Ask, Budget, Exploration, Folds, Limits, Network, Scope};
use synod_paxos::basic::{Config, Paxos, Request, Safety, Value};
use synod_quorum::Voters;

/// The allocator of the `synod` binary, used for both explorations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The result of a search: distinct states, transitions and CPU time.
#[derive(Clone, Copy)]
struct Found {
    states: usize,
    steps: usize,
    seconds: f64,
}

type Search = Box<dyn Fn() -> Found>;

fn main() {
    let rounds = std::env::args().nth(1).map_or(5, |word| word.parse().expect("a number"));
    let nodes = || (1..=3).map(NodeId);
    let least = Habits::default();
    let local = Habits { has_local_users: true, ..least };
    let refuses = Habits { refuses: true, ..local };
    let learner = [NodeId(3)];
    // A learner outside the cluster, so messages to it are dropped.
    let nobody = [NodeId(9)];
    let searches: [(&str, Search); 7] = [
        ("by hand", Box::new(move || by_hand(least, 2))),
        ("by hand, three clients", Box::new(move || by_hand(least, 3))),
        ("by hand, clients sit at their servers", Box::new(move || by_hand(local, 2))),
        ("by hand, and refusals travel", Box::new(move || by_hand(refuses, 2))),
        (
            "the engine, nobody learns, nothing is checked",
            Box::new(move || engine(nobody, Unchecked)),
        ),
        ("the engine, nothing is checked", Box::new(move || engine(learner, Unchecked))),
        ("the engine", Box::new(move || engine(learner, Safety::new(nodes().collect::<Voters>())))),
    ];
    println!("{:46} {:>9} {:>9} {:>12} {:>11}", "", "states", "steps", "states a s", "steps a s");
    let mut speeds = Vec::new();
    for (name, search) in &searches {
        // Take the fastest round, which other load on the machine disturbed least.
        let best = (0..rounds).map(|_| search()).min_by(|a, b| a.seconds.total_cmp(&b.seconds));
        let Found { states, steps, seconds } = best.expect("at least one round");
        let speed = |count: usize| count as f64 / seconds;
        let (a, b) = (speed(states), speed(steps));
        println!("{name:46} {states:>9} {steps:>9} {a:>12.0} {b:>11.0}");
        speeds.push(b);
    }
    println!("steps by hand in the time of one of the engine: {:.2}", speeds[3] / speeds[6]);
}

/// The CPU time of this process so far. Other load affects it less than wall-clock time.
fn processor_seconds() -> f64 {
    let used: Duration =
        clock_gettime(ClockId::ProcessCPUTime).try_into().expect("it is not negative");
    used.as_secs_f64()
}

fn by_hand(habits: Habits, clients: usize) -> Found {
    let begin = processor_seconds();
    let checker = server::model(habits, clients).checker().spawn_bfs().join();
    checker.assert_properties();
    let seconds = processor_seconds() - begin;
    Found { states: checker.unique_state_count(), steps: checker.state_count(), seconds }
}

/// Two users at different nodes ask for different values.
fn engine(learners: [NodeId; 1], invariants: impl Folds<Paxos>) -> Found {
    let nodes = || (1..=3).map(NodeId);
    let ask = |node: u64| Ask {
        request: Request::Propose(Value(Bytes::from(format!("v{node}")))),
        words: format!("propose * v{node}"),
        node: Some(NodeId(node)),
        is_for: |_: &Paxos| true,
    };
    let config = |id| (id, Config { learners: learners.into(), ..Config::new(id, nodes()) });
    let exploration = Exploration::from(Scope {
        nodes: nodes().map(config).collect(),
        invariants,
        asks: vec![ask(1), ask(2)],
        network: Network::Datagrams,
        budget: Budget::NONE,
        is_settled: false,
        is_timed: false,
        applied: |_| None,
        goal: None,
    });
    let limits =
        Limits { jobs: NonZeroUsize::MIN, states: usize::MAX, time: Duration::from_secs(3600) };
    let begin = processor_seconds();
    let found = exploration.explore(limits, &mut |_| {});
    assert!(found.is_complete, "{:?}", found.broken);
    let seconds = processor_seconds() - begin;
    Found { states: found.states, steps: found.steps, seconds }
}
