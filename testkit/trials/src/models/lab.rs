//! Replays the explorer's histories on the simulator, for the lab and for `synod sim script`.

use std::marker::PhantomData;

use serde_json::{Value, json};
use synod_engine::{Engine, Input, Invariants, NodeId, TaskId, Token, Without};
use synod_error::ErrorMessage;
use synod_explore::{Ask, End, Exploration, Explored, Folds, Network, Scope, Trail};
use synod_lab::{Adapter, Cluster, Setting, Setup, SimOf, Spec, System, running};
use synod_sim::{App, AppContext, Caller, Sim, Transport};

use super::history::ANY_FAULTS;
use super::{Model, Size};

/// The number of different requests that a replay accepts, which is the explorer's limit.
const REQUESTS: u8 = 64;

const SETTINGS: &[Setting] = &[
    Setting::number("nodes", "Nodes", 1, 9, 3),
    Setting::choice("network", "Network", &["links", "datagrams"]),
];

type Start = Box<dyn FnOnce(&Setup) -> Box<dyn Cluster>>;

/// A small cluster, ready to be explored or replayed.
pub(crate) struct Built {
    pub(crate) exploration: Exploration,
    start: Start,
}

impl Built {
    /// `view` describes a node in the lab.
    pub(crate) fn with_view<E: Explored, I: Folds<E>>(
        scope: Scope<E, I>,
        view: fn(&E) -> Value,
    ) -> Self {
        let Scope { nodes, invariants, asks, network, applied, .. } = &scope;
        let (nodes, invariants, asks, applied) =
            (nodes.clone(), invariants.clone(), asks.clone(), *applied);
        let transport =
            if *network == Network::Datagrams { Transport::Datagrams } else { Transport::Sessions };
        let start = move |setup: &Setup| -> Box<dyn Cluster> {
            let sim = Sim::new(setup.plan(transport), nodes, applied, invariants, ());
            let asks = (1..).map(Token).zip(asks).collect();
            let overview = synod_lab::log::overview(setup.spec().name);
            let system = Replay { asks, view, overview, invariants: PhantomData };
            Box::new(Adapter::start(system, sim, &[], true))
        };
        Self { exploration: scope.into(), start: Box::new(start) }
    }
}

impl<E: Explored, I: Folds<E>> From<Scope<E, I>> for Built {
    fn from(scope: Scope<E, I>) -> Self {
        Self::with_view(scope, |engine| json!({ "state": engine.view().to_string() }))
    }
}

impl Model {
    /// The lab's entry for the histories of this model.
    pub fn spec(&self) -> Spec {
        let is_log = synod_lab::log::overview(self.name).is_object();
        Spec {
            origin: Some("explore"),
            picture: if is_log { "log" } else { "nodes" },
            settings: SETTINGS,
            rules: self.rules,
            ..Spec::opened_by(self.name, |setup| Ok(open(setup)?))
        }
    }

    /// The lab's commands that open a history of this model, with the rule `without` removed.
    pub fn link(&self, size: Size, without: Option<&str>, commands: &[String]) -> String {
        let mut link = format!("open {} from=explore nodes={}", self.name, size.nodes);
        if size.network == Network::Datagrams {
            link += " network=datagrams";
        }
        link.extend(without.map(|rule| format!(" without={rule}")));
        link.extend(commands.iter().flat_map(|command| ["; ", command]));
        link
    }

    /// Like [`link`](Self::link), and plays on if the violation comes only after the trail's end.
    pub fn failure_link(&self, size: Size, without: Option<&str>, trail: &Trail) -> String {
        let mut commands = trail.commands.clone();
        if let (End::Late(_), Ok(rules)) =
            (&trail.end, Without::named(self.rules, without.as_slice()))
        {
            // The trail includes the moves that settled the cluster, which no budget counted.
            let replayed = Size { budget: ANY_FAULTS, is_settled: false, ..size };
            commands.extend(
                self.cluster(replayed, rules).continuation(&trail.commands).unwrap_or_default(),
            );
        }
        self.link(size, without, &commands)
    }
}

fn open(setup: &Setup) -> Result<Box<dyn Cluster>, ErrorMessage> {
    let model = Model::named(setup.spec().name).ok_or("there is no such model")?;
    let (nodes, network) = (setup.number("nodes") as u8, setup.choice("network").parse()?);
    let size = Size { nodes, network, requests: REQUESTS, ..model.sizes[0] };
    Ok(((model.scope)(size, setup.rules()).start)(setup))
}

/// The cluster of a [`Scope`], as a system of the lab.
struct Replay<E: Engine, I> {
    /// The requests that have not been made yet.
    asks: Vec<(Token, Ask<E>)>,
    view: fn(&E) -> Value,
    overview: Value,
    invariants: PhantomData<I>,
}

impl<E: Engine, I: Invariants<E>> System for Replay<E, I> {
    type Engine = E;
    type App = User<E>;
    type Invariants = I;
    type Workload = ();

    const COMMANDS: &'static [&'static str] = &["propose", "look", "force"];

    fn build(_: &Setup) -> Result<(Self, SimOf<Self>), String> {
        Err("a history is opened through its model".into())
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        sim.engine(node).map(self.view).unwrap_or_else(|| {
            let mut view = sim.rebuilt(node).as_ref().map(self.view).unwrap_or_default();
            view["role"] = "down".into();
            view
        })
    }

    fn overview(&self, _: &SimOf<Self>) -> Value {
        self.overview.clone()
    }

    fn before_move(&mut self, sim: &mut SimOf<Self>) {
        sim.share_random(0);
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        let (first, rest) = words.split_first().ok_or_else(|| format!("{name} takes a node"))?;
        let node = running(sim, first)?;
        let wanted = [&[name, "*"], rest].concat().join(" ");
        let is_wanted = |ask: &Ask<E>| ask.words == wanted && ask.node.is_none_or(|at| at == node);
        let position = self.asks.iter().position(|(_, ask)| is_wanted(ask));
        let position = position.ok_or("the explorer's model has no such request at this node")?;
        let (token, ask) = self.asks.remove(position);
        sim.request(node, token, ask.request);
        Ok(format!("A client sent the request \"{}\" to {node}.", wanted.replace(" *", "")))
    }
}

/// The explorer's local user: it applies events at once, and never finishes a task.
struct User<E: Engine>(fn(&E::Event) -> Option<u64>);

impl<E: Engine> App<E> for User<E> {
    type Config = fn(&E::Event) -> Option<u64>;
    type Call = ();
    type Answer = ();

    fn start(applied: &Self::Config, _: &mut AppContext<'_, E, Self>) -> Self {
        Self(*applied)
    }

    fn event(&mut self, context: &mut AppContext<'_, E, Self>, event: E::Event) {
        if let Some(position) = self.0(&event) {
            context.submit(Input::Applied(position));
        }
    }

    fn task(&mut self, _: &mut AppContext<'_, E, Self>, _: TaskId, _: E::Task) {}

    fn call(&mut self, _: &mut AppContext<'_, E, Self>, _: Caller, (): ()) {}
}
