//! The torture workload for MapReduce.
//!
//! Each client runs one job after another with `synod job run`, on generated input. Faults kill and
//! suspend workers and coordinators. A job whose coordinator was killed is resumed. Its output must
//! equal the result of a sequential computation.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use synod_engine::Random;
use synod_harness::workload::{Calls, Live, Outcome, Server, Workload};
use synod_io::process::{Monitor, Signal};
use synod_io::sync::lock;
use synod_kit::torture::{
    Checked, Descendant, Kind, Program, Service, Target, Verdict, choose, describe_end, log_uniform,
};
use synod_mapreduce_runner::{State, Status};
use synod_sim::Rng;

mod checker;

use checker::Expected;

/// Passes the records on, and counts them. The pause gives faults time to hit a running task.
const MAP: &str = r#"sleep 0.1; awk '{ print $1 "\t" $2 }
    END { print "reporter:counter:torture,records," NR | "cat >&2" }'"#;

/// Prints each key with the number and the sum of its values.
const REDUCE: &str = r#"sleep 0.2; awk 'NR > 1 && $1 != key { print key, n, sum; n = sum = 0 }
    { key = $1; n++; sum += $2 } END { if (NR) print key, n, sum }'"#;

/// The arguments of each job, besides its programs. The input makes about ten map tasks.
const ARGUMENTS: &str = "--input input --output output --workers 3 --reduces 3 --split 2K";

pub(crate) struct Jobs {
    /// The program, in the directory that has a subdirectory for each job.
    program: Program,
    started: AtomicU64,
    /// The unfinished jobs, by number.
    running: Mutex<BTreeMap<u64, Job>>,
    /// The first failure of any job.
    failure: OnceLock<Verdict>,
}

#[derive(Clone)]
struct Job {
    number: u64,
    program: Program,
    coordinator: Monitor,
    /// Whether a fault has killed this coordinator.
    was_killed: Arc<AtomicBool>,
}

/// Removes a job from the running ones when its call ends, even if the call is abandoned.
struct Registration<'a>(&'a Jobs, u64);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        lock(&self.0.running).remove(&self.1);
    }
}

impl Jobs {
    pub(crate) fn new(program: Program) -> Self {
        Self { program, started: 0.into(), running: Mutex::default(), failure: OnceLock::new() }
    }

    /// Runs a job to its end and checks it. The files of a job that fails are kept.
    async fn run(&self, seed: u64) -> Result<(), Verdict> {
        let number = self.started.fetch_add(1, Relaxed) + 1;
        let broken = |error: io::Error| Verdict::Died(format!("job {number} cannot run: {error}"));
        let program = self.program.in_new_dir(&number.to_string()).map_err(broken)?;
        let (input, expected) = Expected::generate(seed);
        std::fs::write(program.dir.join("input"), input).map_err(broken)?;
        let (log, output) = (program.dir.join("log"), program.dir.join("output"));
        let name = format!("the job in {}", program.dir.display());
        let violation = |why: String| Verdict::Violation(format!("{name}: {why}"));
        let mut arguments = vec!["job", "run", "--map", MAP, "--reduce", REDUCE];
        arguments.extend(ARGUMENTS.split(' '));
        let _registration = Registration(self, number);
        let status = loop {
            let coordinator = program.spawn(&arguments, &log).map_err(broken)?;
            let (program, was_killed) = (program.clone(), Arc::default());
            let job = Job { number, program, coordinator, was_killed };
            lock(&self.running).insert(number, job.clone());
            let exit = job.coordinator.wait().await.map_err(broken)?;
            let was_killed = job.was_killed.load(Relaxed) && exit.signal().is_some();
            if !exit.success() && !was_killed {
                return Err(Verdict::Died(describe_end(&name, exit, &log)));
            }
            let status = job.status().await.map_err(violation)?;
            if exit.success() || status.state == State::Done {
                break status;
            }
            // The output appears all at once, so an interrupted job has all of it or none.
            if output.exists() {
                expected.check_output(&output).map_err(|why| violation(why.into()))?;
            }
            arguments = vec!["job", "resume"];
        };
        let checked = expected.check_output(&output).and(expected.check_status(&status));
        checked.map_err(|why| violation(why.into()))?;
        // Ignore failures: the next round empties the directory.
        std::fs::remove_dir_all(&program.dir).ok();
        Ok(())
    }
}

impl Job {
    async fn status(&self) -> Result<Status, String> {
        let printed = self.program.run(&["job", "status", "--json"]).await?;
        serde_json::from_value(printed).map_err(|error| format!("its status is malformed: {error}"))
    }

    /// The workers that have reported to the current coordinator.
    async fn workers(&self) -> Vec<Descendant> {
        let workers = self.status().await.unwrap_or_default().workers;
        let pids = workers.iter().map(|worker| worker.pid);
        pids.filter_map(|pid| Descendant::find_child(self.coordinator.pid(), pid)).collect()
    }
}

impl Workload for Jobs {
    /// The seed of a job's input.
    type Call = u64;
    type Answer = ();
    type Client = ();

    fn client(&self, _: u64) {}

    fn draw(&self, (): &mut (), rng: &mut Rng) -> u64 {
        rng.bits()
    }

    fn is_read(&self, _: &u64) -> bool {
        false
    }
}

impl Live for Jobs {
    type Connection = ();

    async fn connect(&self, _: &[Server], _: u64) -> Result<(), String> {
        Ok(())
    }

    async fn call(&self, (): &(), seed: &u64) -> Outcome<()> {
        match self.run(*seed).await {
            Ok(()) => Outcome::Done(()),
            Err(failure) => Outcome::NotDone(self.failure.get_or_init(|| failure).details().into()),
        }
    }
}

impl Service for Jobs {
    const MIN_WRITES: u64 = 2;

    /// Jobs are short, so faults are frequent.
    fn mean_gap(&self, kind: Kind) -> Duration {
        kind.mean_gap() / 6
    }

    async fn inject(
        &self,
        kind: Kind,
        target: &Target,
        random: &mut Random,
    ) -> Result<(), Verdict> {
        let jobs: Vec<Job> = lock(&self.running).values().cloned().collect();
        let Some(job) = choose(&jobs, random) else { return Ok(()) };
        // A job that has no workers yet may not have stored its plan, and cannot be resumed then.
        let Some(&worker) = choose(&job.workers().await, random) else { return Ok(()) };
        let coordinator = Descendant::find_child(std::process::id(), job.coordinator.pid());
        let (role, victim, max_pause_ms) = match coordinator.filter(|_| random.below(3) == 0) {
            Some(coordinator) => ("the coordinator", coordinator, 3_000),
            // Pauses last up to 12 s, so some exceed the 10 s after which the coordinator declares
            // a worker dead.
            None => ("a worker", worker, 12_000),
        };
        let _fault = target.timeline.fault(kind, format!("{role} of job {}", job.number));
        if kind == Kind::Stop {
            let _suspension = victim.suspend();
            let pause = target.sleep_until_healing(log_uniform(random, 50, max_pause_ms));
            tokio::select! {
                () = pause => {}
                _ = job.coordinator.wait() => {}
            }
        } else if victim == worker {
            worker.kill();
        } else {
            job.was_killed.store(true, Relaxed);
            job.coordinator.signal(Signal::KILL);
        }
        Ok(())
    }

    fn poll_failure(&self) -> Option<Verdict> {
        self.failure.get().cloned()
    }

    async fn wait_until_healthy(&self, _: &Target, _: &mut String) {}

    fn final_call(&self, (): &mut ()) -> Option<u64> {
        None
    }

    async fn inspect(&self, _: &[Server], _: &[Arc<()>], _: Duration) -> Result<(), Verdict> {
        Ok(())
    }

    /// Each job was checked when it ended.
    fn check(&self, calls: Calls<Self>, _: &Path) -> Checked {
        Checked::new(&calls, self.poll_failure().unwrap_or(Verdict::Ok))
    }
}
