//! Ordered multicast under every fault. Members send messages at random times, singly or in bursts,
//! with small windows and packets in some runs. Deliveries are checked view by view, and all
//! members must form one group at the end.
//!
//! Seeds alternate between each single order and all orders together. One run in seven has steady
//! traffic in which members often pause for about the timeout, so that view changes overlap.

mod catch_up;
mod checker;
mod slow_member;

use std::time::Duration;

use synod_engine::{Engine, NodeId, Random, Token, Without};
use synod_multicast::{Bounded, Config, MEANINGS, Multicast, Order, RULES, Request, Rules};
use synod_sim::{Mix, Plan, Run, Sim, Transport, encoded_bytes};

use crate::Trial;
use catch_up::Promise;
use checker::{Checker, Message};

pub(crate) const TRIAL: Trial = Trial {
    name: "multicast",
    about: "Reliable multicast: unordered, FIFO, causal or total, in turn",
    rules: RULES,
    meanings: MEANINGS,
    mixes: &Mix::with_slow_links(&[Mix::CALM, Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY]),
    transports: &[Transport::Datagrams],
    points: &[
        "datagram dropped by a full queue",
        "datagram too large for a link",
        "delivered unordered",
        "delivered fifo",
        "delivered causal",
        "delivered total",
        "uniform delivered before the view ended",
        "delivered as a view ended",
        "a message was lost with its sender",
        "a member was slow",
        "a member left",
        "a member was told of the past",
        "duplicate delivered",
        "partition",
        "a member paused in a conversation",
    ],
    without: run_without,
};

fn run_without(plan: Plan, rules: Without) -> Run {
    run(plan, rules)
}

/// Number of kinds of runs: one for each order, and one with all.
const KINDS: u64 = Order::ALL.len() as u64 + 1;

/// Time limit for forming one group again after the faults end.
const RECOVERS_WITHIN: Duration = Duration::from_secs(60);

/// Interval, in seeds, between runs with pauses. Coprime to the numbers of kinds and of mixes.
const PAUSING_EVERY: u64 = 7;

type Cluster<R> = Sim<Multicast<R>, (), Checker, ()>;

fn config<R: Rules>(random: &mut Random, rules: R) -> Config<R> {
    let nodes = random.between(1, 6);
    let mut config = Config::with_rules(NodeId(1), (1..=nodes).map(NodeId), rules);
    config.heartbeat_ms = random.between(20, 50);
    config.max_members = random.between(6, 8) as usize;
    config.max_message_bytes = random.between(350, 1200) as usize;
    config.max_payload_bytes = 3000;
    config.max_backlog_bytes = random.between(3000, 100_000) as usize;
    config.window_packets =
        [random.between(4, 16), random.between(16, 512)][random.below(2) as usize];
    config.acks_at_once = random.chance(300_000);
    config.is_shared = random.chance(300_000);
    config.slow_ms = random.between(100, 2000);
    config.past_messages = [0, 20][random.below(2) as usize];
    config.check().expect("the configuration is valid");
    config
}

/// The message generator of a run.
struct Workload {
    orders: Vec<Order>,
    uniform_ppm: u32,
    most_at_once: u64,
    long_ppm: u32,
    sent: u64,
}

impl Workload {
    fn draw(seed: u64, random: &mut Random) -> Self {
        let kind = (seed % KINDS) as usize;
        let orders = Order::ALL.get(kind).map_or(Order::ALL.to_vec(), |order| vec![*order]);
        let uniform_ppm = [0, 300_000, 1_000_000][random.below(3) as usize];
        let most_at_once = [1, 5, 40][random.below(3) as usize];
        Self { orders, uniform_ppm, most_at_once, long_ppm: 50_000, sent: 0 }
    }

    /// Sends one or more messages from a random member.
    fn go_on<R: Rules>(&mut self, sim: &mut Cluster<R>, random: &mut Random) {
        let nodes = sim.nodes();
        let node = nodes[random.below(nodes.len() as u64) as usize];
        let count = random.between(1, self.most_at_once);
        let requests: Vec<_> = (0..count).map(|_| self.next(random)).collect();
        sim.request_all(node, requests);
    }

    fn next(&mut self, random: &mut Random) -> (Token, Request) {
        self.sent += 1;
        let order = self.orders[random.below(self.orders.len() as u64) as usize];
        let uniform = random.chance(self.uniform_ppm);
        let longest = if random.chance(self.long_ppm) { 3000 } else { 40 };
        let length = random.between(checker::HEAD_BYTES as u64, longest) as usize;
        let message = Message { number: self.sent, order, uniform };
        let payload = message.payload(length);
        (message.token(), Request::Cast { order, uniform, payload })
    }
}

/// Simulates the run that the plan's seed determines.
pub fn run<R: Rules>(plan: Plan, rules: R) -> Run {
    if plan.mix.name == Mix::SLOW_MEMBER.name {
        return slow_member::run(plan, rules);
    }
    let mut random = Random::new(plan.seed);
    let mut config = config(&mut random, rules);
    let mut workload = Workload::draw(plan.seed, &mut random);
    let leaver = random.chance(200_000).then(|| random.between(2, 6));
    if leaver.is_none() && random.chance(300_000) {
        // At most one side of a partition continues.
        config.min_members = config.members.len() / 2 + 1;
    }
    let is_pausing = plan.seed % PAUSING_EVERY == PAUSING_EVERY - 1;
    let promise = if is_pausing {
        (workload.most_at_once, workload.long_ppm) = (1, 0);
        (config.past_messages, config.max_payload_bytes) = (1000, 100_000);
        config.max_backlog_bytes = config.max_payload_bytes;
        Promise::NoGaps
    } else if config.past_messages > 0 {
        Promise::GapsAreCounted
    } else {
        Promise::Nothing
    };
    let engines =
        config.members.iter().map(|node| (*node, Config { node: *node, ..config.clone() }));
    let engines: Vec<_> = engines.collect();
    // Everything is judged once, at the end.
    let plan = Plan { checkpoint_every: u64::MAX, ..plan };
    let checker = Checker::of(Bounded::of(&config), promise);
    let mut sim =
        Cluster::<R>::new(plan, engines, (), checker, ()).with_message_sizes(encoded_bytes);
    let heartbeat = Duration::from_millis(config.heartbeat_ms);
    let (interval, turns) = if is_pausing {
        (heartbeat, 150)
    } else {
        (Duration::from_millis([2, 50, 500][random.below(3) as usize]), random.between(5, 60))
    };
    for turn in 0..turns {
        if is_pausing && random.chance(80_000) {
            let node = NodeId(random.between(1, config.members.len() as u64));
            let timeout = heartbeat * config.silent_heartbeats;
            sim.pause(node, random.duration(timeout, timeout * 3));
            sim.reached("a member paused in a conversation");
        }
        workload.go_on(&mut sim, &mut random);
        sim.run_for(random.duration(Duration::ZERO, interval));
        if let Some(node) = leaver.filter(|_| turn == turns / 2) {
            sim.request(NodeId(node), Token(0), Request::Leave);
        }
    }
    sim.recover(RECOVERS_WITHIN, |sim| apart(sim, config.members.len()));
    (0..5).for_each(|_| workload.go_on(&mut sim, &mut random));
    sim.recover(RECOVERS_WITHIN, |sim| apart(sim, config.members.len()));
    sim.check_history();
    sim.made()
}

/// Describes why the members are not yet one group with all messages delivered, if they are not.
fn apart<R: Rules>(sim: &Cluster<R>, members: usize) -> Option<String> {
    let up: Vec<_> = sim.engines().filter(|(_, engine)| !engine.has_left()).collect();
    let left = sim.engines().count() - up.len();
    let first = up.first().map(|(_, engine)| engine.view())?;
    up.iter().find_map(|(node, engine)| {
        let view = engine.view();
        if view.members.len() + left < members || view.id != first.id || view.is_changing {
            return Some(format!("{node} is in {view}"));
        }
        let busy = engine.remembered() > 0 || !engine.is_idle();
        busy.then(|| format!("{node} still has messages to send or deliver"))
    })
}
