//! The breadth-first search, which visits every reachable state once.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use stateright::{Checker, HasDiscoveries, Model, Property};
use synod_engine::Sometimes;

use crate::cluster::{Cluster, Moment};
use crate::moves::Move;
use crate::scope::{Explored, Folds, Scope};
use crate::trail::{End, Followed, Impossible, Trail};

/// A cluster to be explored, whatever its engine.
#[derive(Clone)]
pub struct Exploration(pub(crate) Arc<dyn Cluster>);

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The number of threads.
    pub jobs: NonZeroUsize,
    /// The search stops after this many states. Each queued state takes one to three kilobytes.
    pub states: usize,
    /// The search stops after this time.
    pub time: Duration,
}

#[derive(Clone, Debug)]
pub struct Findings {
    /// The number of distinct states.
    pub states: usize,
    /// The number of transitions.
    pub steps: usize,
    /// The distance to the farthest state, in steps.
    pub depth: usize,
    /// The number of finished histories that were continued to check the goal.
    pub followed: u64,
    /// Whether all states within the budget were explored without a failure.
    pub is_complete: bool,
    /// The coverage points reached, with their counts.
    pub reached: Sometimes,
    /// The shortest failing history, if there is one.
    pub broken: Option<Trail>,
}

struct Search {
    cluster: Arc<dyn Cluster>,
    is_over: AtomicBool,
    /// Whether a failure was found. Only the first, nearest one is reported, because the checker
    /// keeps the last report.
    is_broken: AtomicBool,
    followed: AtomicU64,
    reached: Mutex<Sometimes>,
}

impl Model for Search {
    type State = Moment;
    type Action = Move;

    fn init_states(&self) -> Vec<Moment> {
        vec![self.cluster.first()]
    }

    fn actions(&self, moment: &Moment, moves: &mut Vec<Move>) {
        if !self.is_over.load(Ordering::Relaxed) {
            self.cluster.moves(moment, moves);
        }
    }

    fn next_state(&self, moment: &Moment, step: Move) -> Option<Moment> {
        let (next, reached) = self.cluster.after(moment, step)?;
        if reached.iter().next().is_some() {
            self.reached.lock().expect("no thread panics while it holds the lock").merge(&reached);
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let is_safe = |search: &Self, moment: &Moment| {
            moment.is_sound || search.is_broken.swap(true, Ordering::Relaxed)
        };
        let ends_well = |search: &Self, moment: &Moment| {
            let ends_well = search.cluster.ends_well(moment);
            search.followed.fetch_add(u64::from(ends_well.is_some()), Ordering::Relaxed);
            ends_well != Some(false) || search.is_broken.swap(true, Ordering::Relaxed)
        };
        vec![Property::always("safe", is_safe), Property::always("ends well", ends_well)]
    }
}

impl<E: Explored, I: Folds<E>> From<Scope<E, I>> for Exploration {
    fn from(scope: Scope<E, I>) -> Self {
        Self(Arc::new(scope))
    }
}

impl Exploration {
    /// Visits every reachable state until a check fails. Periodically calls `progress` with the
    /// number of states.
    pub fn explore(&self, limits: Limits, progress: &mut dyn FnMut(usize)) -> Findings {
        self.explore_while(limits, &mut |states| {
            progress(states);
            true
        })
    }

    /// Like `explore`, but stops when `goes_on` returns false. It is called periodically with the
    /// number of states.
    pub fn explore_while(
        &self,
        limits: Limits,
        goes_on: &mut dyn FnMut(usize) -> bool,
    ) -> Findings {
        let found = self.search(limits, goes_on);
        if found.broken.is_none() || limits.jobs.get() == 1 {
            return found;
        }
        // A parallel search finds a short history. Only a single thread finds the shortest.
        let alone = self.search(Limits { jobs: NonZeroUsize::MIN, ..limits }, goes_on);
        if alone.broken.is_some() { alone } else { found }
    }

    fn search(&self, limits: Limits, goes_on: &mut dyn FnMut(usize) -> bool) -> Findings {
        let search = Search {
            cluster: Arc::clone(&self.0),
            is_over: AtomicBool::new(false),
            is_broken: AtomicBool::new(false),
            followed: AtomicU64::new(0),
            reached: Mutex::default(),
        };
        let end = Instant::now() + limits.time;
        let checker = search.checker().threads(limits.jobs.get());
        let mut checker = checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs();
        let mut pause = Duration::from_millis(1);
        let mut is_complete = true;
        let threads = checker.handles();
        while threads.iter().any(|thread| !thread.is_finished()) {
            std::thread::sleep(pause);
            pause = (pause * 2).min(Duration::from_millis(100));
            let states = checker.unique_state_count();
            if !goes_on(states) || states > limits.states || Instant::now() > end {
                is_complete = false;
                checker.model().is_over.store(true, Ordering::Relaxed);
            }
        }
        for thread in threads {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
        let search = checker.model();
        search.is_over.store(false, Ordering::Relaxed);
        let mut found = checker.discoveries().into_iter();
        let broken = found.next().map(|(_, path)| {
            let (commands, end) = search.cluster.trail(&path.into_actions());
            // The search found this path stuck. An equal state with another timer order, which
            // reaches the goal, may have replaced it since.
            Trail { commands, end: end.unwrap_or(End::Stuck) }
        });
        Findings {
            states: checker.unique_state_count(),
            steps: checker.state_count(),
            depth: checker.max_depth(),
            followed: search.followed.load(Ordering::Relaxed),
            is_complete: is_complete && broken.is_none(),
            reached: search
                .reached
                .lock()
                .expect("no thread panics while it holds the lock")
                .clone(),
            broken,
        }
    }

    /// Whether the scope has a liveness goal. Without one, histories cannot begin from a settled
    /// state either.
    pub fn has_goal(&self) -> bool {
        self.0.has_goal()
    }

    /// Describes the nodes' actions at start. Every history begins after them.
    pub fn beginning(&self) -> Vec<String> {
        self.0.beginning()
    }

    /// Replays a history and describes the result of each command.
    /// Fails with [`Impossible`] if a command cannot happen in this cluster.
    pub fn follow(&self, commands: &[String]) -> Result<Followed, Impossible> {
        self.0.follow(commands)
    }

    /// For a history that ends in [`End::Late`](crate::End::Late), the further commands that lead
    /// to the violation. Empty for any other history.
    /// Fails with [`Impossible`] if a command cannot happen in this cluster.
    pub fn continuation(&self, commands: &[String]) -> Result<Vec<String>, Impossible> {
        self.0.continuation(commands)
    }
}
