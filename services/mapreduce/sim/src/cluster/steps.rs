//! The model of a job's steps: a map distributes numbered records to partitions, and a reduce
//! collects one partition.

use std::collections::{BTreeMap, BTreeSet};

use synod_engine::{SmallMap, Violation, ensure};
use synod_mapreduce_core::cluster::{Assignment, Fetch, JobId, Jobs, Step, Submission, WorkerId};
use synod_mapreduce_core::{Attempt, Counters, Failure, Output, Phase, Work};

use crate::machine::{COUNTER, RECORDS_PER_MAP, Record};

/// The segments on a worker's disk: those of its own maps, and those that it has fetched.
pub(super) type Disk = BTreeMap<Fetch, Vec<Record>>;

/// The file system, and what the checks remember.
#[derive(Default)]
pub(super) struct Files {
    /// The outputs of the last phase.
    outputs: BTreeMap<(JobId, Attempt), Vec<Record>>,
    /// The attempts of each published result.
    published: SmallMap<JobId, Vec<(Attempt, u64)>>,
    /// The worker to which each attempt was given.
    owners: BTreeMap<(JobId, Attempt), WorkerId>,
    pub(super) mapped: BTreeSet<(JobId, u32)>,
}

impl Files {
    pub(super) fn on_start(
        &mut self,
        worker: WorkerId,
        assignment: &Assignment,
    ) -> Result<(), Violation> {
        let (job, Step::Task(work)) = (assignment.id.0, &assignment.step) else { return Ok(()) };
        let owner = *self.owners.entry((job, work.attempt)).or_insert(worker);
        ensure(owner == worker, "No two attempts have the same id", || {
            format!("job {job}: {}", work.attempt)
        })
    }

    /// Does all the work of an attempt.
    pub(super) fn run(
        &mut self,
        job: JobId,
        reduces: u32,
        work: &Work,
        disk: &mut Disk,
    ) -> Result<Output, Failure> {
        let (attempt, number) = (work.attempt, work.attempt.task.number);
        let mut parts = vec![
            Vec::new();
            if attempt.task.phase == Phase::Map { reduces.max(1) } else { 1 }
                as usize
        ];
        if attempt.task.phase == Phase::Map {
            let count = parts.len();
            (0..RECORDS_PER_MAP)
                .for_each(|index| parts[index as usize % count].push((number, index)));
            self.mapped.insert((job, number));
        }
        for source in &*work.sources {
            // A fetch creates its file before the first byte arrives.
            let segment = disk.get(&Fetch { job, partition: number, map: source.attempt });
            parts[0].extend(segment.ok_or(Failure::Missing(source.attempt))?);
        }
        let sizes: Vec<_> = parts.iter().map(|part| part.len() as u64).collect();
        if attempt.task.phase == Phase::Map && reduces > 0 {
            disk.extend((0..).map(|partition| Fetch { job, partition, map: attempt }).zip(parts));
        } else {
            self.outputs.insert((job, attempt), parts.concat());
        }
        Ok(Output { counters: Counters::from([(COUNTER.to_owned(), sizes.iter().sum())]), sizes })
    }

    pub(super) fn publish(
        &mut self,
        job: JobId,
        maps: usize,
        results: &[(Attempt, u64)],
    ) -> Result<(), Violation> {
        let first = self.published.entry(job).or_insert_with(|| results.to_vec());
        ensure(first == results, "A job has one result", || {
            format!("{results:?} after {first:?}")
        })?;
        let outputs = results.iter().flat_map(|(attempt, _)| &self.outputs[&(job, *attempt)]);
        let mut output: Vec<_> = outputs.copied().collect();
        output.sort_unstable();
        let input =
            (0..maps as u32).flat_map(|map| (0..RECORDS_PER_MAP).map(move |index| (map, index)));
        ensure(output.iter().copied().eq(input), "Each record is in the output once", || {
            format!("job {job} has {maps} maps, and the output {output:?}")
        })
    }

    /// Checks the jobs that are done. Cancelled jobs have no tasks.
    pub(super) fn check(&self, state: &Jobs) -> Result<(), Violation> {
        state.tasks().try_for_each(|(job, tasks)| {
            ensure(self.published.contains_key(&job), "A job that is done has a result", || {
                format!("job {job}")
            })?;
            // Each record is counted by one map, and by one reduce if there are any.
            let phases = 1 + u64::from(tasks.len(Phase::Reduce) > 0);
            let expected = phases * RECORDS_PER_MAP * tasks.len(Phase::Map) as u64;
            let count = tasks.counters().get(COUNTER).copied().unwrap_or(0);
            ensure(count == expected, "Counters count each task once", || {
                format!("job {job} has {count} instead of {expected}")
            })
        })
    }
}

/// Finds the submission of a job by its folder, which is its index.
pub(super) fn submission<'a>(all: &'a [Submission], assignment: &Assignment) -> &'a Submission {
    &all[assignment.paths.folder.parse::<usize>().expect("the folder is a number")]
}
