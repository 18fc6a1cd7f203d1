//! Counts operations, messages and latencies over runs, and checks the goals that concern them.

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::Verdict;
use crate::options::Options;
use crate::problem::Problem;
use crate::run::Finished;

/// A kind of request that was tried this often must have succeeded once.
const MIN_ATTEMPTS: u64 = 10;

/// A lab that is later than this distorts the latencies, and may cause timeouts in the program.
const MAX_LAG_MS: u64 = 250;
/// A node that waits for a processor during this share of a run is slowed down by the machine.
const MAX_STARVED_PERCENT: u64 = 20;

#[derive(Default)]
pub(crate) struct Figures {
    operations: u64,
    served: u64,
    /// The operations that ended in an error, and those that got no answer.
    errors: u64,
    unanswered: u64,
    messages: u64,
    faults: usize,
    overload: Option<String>,
    directed_runs: usize,
    /// The situations that a pass needs, each with whether any run has reached it.
    situations: BTreeMap<&'static str, bool>,
    latencies: Histogram,
    spread: Histogram,
    kinds: BTreeMap<String, Attempts>,
}

#[derive(Default)]
struct Attempts {
    count: u64,
    served: u64,
    /// The served requests whose answer was no error.
    succeeded: u64,
    /// The description of one attempt that failed.
    example: Option<String>,
}

/// The number of samples for each duration, in units of 0.1 ms.
#[derive(Default)]
struct Histogram(BTreeMap<u64, u64>);

impl Histogram {
    fn add(&mut self, duration_us: u64) {
        *self.0.entry(duration_us / 100).or_default() += 1;
    }

    fn describe(&self) -> Option<String> {
        let total: u64 = self.0.values().sum();
        let percentile = |percent: u64| {
            let mut seen = 0;
            let (tenths, _) = self.0.iter().find(|(_, count)| {
                seen += **count;
                seen * 100 >= total * percent
            })?;
            Some(*tenths as f64 / 10.0)
        };
        let (median, high, max) = (percentile(50)?, percentile(99)?, percentile(100)?);
        Some(format!("median {median} ms, 99% {high} ms, maximum {max} ms"))
    }
}

/// Describes how the machine has held up a run in real time, if it did so noticeably.
pub(crate) fn overload(run: &Finished) -> Option<String> {
    let lag_ms = run.lag_us / 1_000;
    let starved_ms = run.starved_us / 1_000;
    if lag_ms > MAX_LAG_MS {
        return Some(format!("messages were up to {lag_ms} ms late"));
    }
    let is_starved = run.starved_us * 100 > run.end_us * MAX_STARVED_PERCENT;
    (is_starved && starved_ms > MAX_LAG_MS)
        .then(|| format!("a node waited {starved_ms} ms for a processor"))
}

impl Figures {
    pub(crate) fn add(&mut self, run: &Finished) {
        let schedule = run.plan.schedule().map(|schedule| (schedule.situation, !run.has_missed));
        for (situation, is_reached) in run.situations.iter().copied().chain(schedule) {
            *self.situations.entry(situation).or_default() |= is_reached;
        }
        for operation in &run.history {
            let attempts = self.kinds.entry(operation.kind().to_owned()).or_default();
            attempts.count += 1;
            attempts.served += u64::from(operation.is_served());
            attempts.succeeded += u64::from(operation.success().is_some());
            if !operation.is_served() && schedule.is_none() {
                attempts.example.get_or_insert_with(|| operation.describe());
            }
        }
        // The goals and the figures concern the load that the flags describe.
        if schedule.is_some() {
            self.directed_runs += 1;
            return;
        }

        self.messages += run.messages;
        self.overload = overload(run);
        self.faults += run.plan.faults.len();
        run.spread_us.iter().for_each(|duration_us| self.spread.add(*duration_us));
        for operation in &run.history {
            self.operations += 1;
            if let Some(ended) = operation.ended.filter(|_| operation.is_served()) {
                self.served += 1;
                self.latencies.add(ended.time_us - operation.invoked.time_us);
                continue;
            }
            match operation.reply {
                Some(_) => self.errors += 1,
                None => self.unanswered += 1,
            }
        }
    }

    fn messages_per_operation(&self) -> f64 {
        self.messages as f64 / self.operations.max(1) as f64
    }

    /// Checks that the program did useful work, and met the goals of the command line.
    pub(crate) fn check(&self, options: &Options) -> Option<Box<Problem>> {
        // A program that never answers violates nothing, and must still not pass.
        let is_useless = |attempts: &Attempts| {
            attempts.served == 0 && (attempts.count >= MIN_ATTEMPTS || self.served == 0)
        };
        if let Some((kind, attempts)) = self.kinds.iter().find(|(_, attempts)| is_useless(attempts))
        {
            let mut text = format!("None of {} `{kind}` requests succeeded.", attempts.count);
            write!(text, " For example, {}.", attempts.example.as_deref().unwrap_or_default()).ok();
            if self.errors == 0 {
                text += " Does the program reply, and flush its output after every line?";
            }
            return Some(Problem::new(Verdict::Stalled, "no progress", text));
        }
        if self.operations == 0 {
            let text = "No request was sent. Raise --rate or --time-limit.";
            return Some(Problem::new(Verdict::Undecided, "nothing was tested", text));
        }
        self.check_goals(options).or_else(|| self.check_situations())
    }

    /// A test that has not seen the program at work cannot pass it.
    fn check_situations(&self) -> Option<Box<Problem>> {
        let failed = self.kinds.iter().filter(|(_, attempts)| attempts.succeeded == 0);
        let failed = failed.map(|(kind, _)| format!("a `{kind}` request succeeds"));
        let missed = self.situations.iter().filter(|(_, is_reached)| !**is_reached);
        let missed: Vec<_> = failed.chain(missed.map(|(name, _)| (*name).to_owned())).collect();
        let text = format!(
            "Nothing went wrong, but no run reached this situation: {}. Either the program avoids \
             it, or the test needs more requests or seeds.",
            missed.join("; ")
        );
        (!missed.is_empty())
            .then(|| Problem::new(Verdict::Undecided, "a situation was not reached", text))
    }

    fn check_goals(&self, options: &Options) -> Option<Box<Problem>> {
        if let Some(share) = options.availability
            && (self.served as f64) < share * self.operations as f64
        {
            let example = self.kinds.values().find_map(|attempts| attempts.example.as_deref());
            let text = format!(
                "{} of {} requests succeeded, and --availability asks for {}%. For example, {}.",
                self.served,
                self.operations,
                share * 100.0,
                example.unwrap_or_default()
            );
            return Some(Problem::new(Verdict::GoalMissed, "not available enough", text));
        }
        let limit =
            options.max_messages_per_op.filter(|max| self.messages_per_operation() > *max)?;
        let text = format!(
            "The nodes sent {:.1} messages per operation, and the limit is {limit}.",
            self.messages_per_operation()
        );
        Some(Problem::new(Verdict::GoalMissed, "too many messages", text))
    }

    /// The figures as labelled lines.
    pub(crate) fn lines(&self) -> Vec<(&'static str, String)> {
        let Self { operations, served, errors, unanswered, messages, faults, .. } = self;
        let per_operation = self.messages_per_operation();
        let overload =
            self.overload.as_ref().map(|sign| format!("this machine is overloaded: {sign}"));
        let lines = [
            (
                "directed",
                (self.directed_runs > 0).then(|| format!("{} more runs", self.directed_runs)),
            ),
            (
                "operations",
                Some(format!(
                    "{operations}: {served} served, {errors} errors, {unanswered} without an answer"
                )),
            ),
            ("messages", Some(format!("{per_operation:.1} per operation, {messages} in all"))),
            ("latency", self.latencies.describe()),
            ("spread", self.spread.describe()),
            ("faults", (*faults > 0).then(|| faults.to_string())),
            ("warning", overload),
        ];
        lines.into_iter().filter_map(|(label, text)| Some((label, text?))).collect()
    }
}
