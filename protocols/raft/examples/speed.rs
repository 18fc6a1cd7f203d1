//! Measures the simulator's events per second on one core, for five nodes with a register, the
//! default faults, and all invariants checked after every step: `cargo run --release -p synod-raft
//! -F measure --example speed [SEEDS]`.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "it measures an engine, and is none"
)]

use std::time::Instant;

use synod_engine::NodeId;
use synod_raft::{Config, Invariants, Raft};
use synod_sim::{Mix, Plan, Transport};
use synod_stage::load::{Load, batch};

fn main() {
    let seeds =
        std::env::args().nth(1).map_or(200, |seeds| seeds.parse().expect("a number of seeds"));
    let nodes = (1..=5).map(NodeId);
    let began = Instant::now();
    let mut events = 0;
    for seed in 0..seeds {
        let transport = [Transport::Sessions, Transport::Datagrams][(seed % 2) as usize];
        let plan = Plan { seed, mix: Mix::DEFAULT, transport, ..Plan::default() };
        let engines = nodes.clone().map(|id| (id, Config::new(id, nodes.clone())));
        let report = batch::cluster::<Raft, Invariants>(plan, engines, Load::new(4)).run();
        assert!(report.verdict.is_sound(), "{report}");
        events += report.events;
    }
    let seconds = began.elapsed().as_secs_f64();
    println!("{events} events in {seconds:.2} s: {:.2} M/s", events as f64 / seconds / 1e6);
}
