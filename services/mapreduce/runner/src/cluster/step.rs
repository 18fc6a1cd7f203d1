//! The process in which a cluster's worker executes one step of a job.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use synod_fs_client::{Change, Client, Options};
use synod_mapreduce_client::step::{Order, Update};
use synod_mapreduce_core::cluster::{Fetch, Step, WorkerId};
use synod_mapreduce_core::{Attempt, Failure, Output, Phase, Source, Work};
use synod_tls::{Connector, Files, Tls};

use super::cache;
use super::folder::Folder;
use crate::failure::{Try, cannot_read, cannot_write};
use crate::plan::Plan;
use crate::portable::{self, AttemptOptions, Segment};
use crate::remote::{self, Remote, wait};
use crate::worker::kill_own_group;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(400);
const _: () =
    assert!(portable::TIMEOUT_EXIT_CODE == synod_mapreduce_client::step::TIMEOUT_EXIT_CODE);

/// Executes the step that the worker writes to standard input, and exits.
pub fn run_step() -> ! {
    let mut line = String::new();
    let read = io::stdin().read_line(&mut line);
    let result = match read.and_then(|_| Ok(serde_json::from_str::<Order>(&line)?)) {
        Ok(order) => {
            thread::spawn(|| {
                // The input ends when the worker dies.
                io::copy(&mut io::stdin(), &mut io::sink()).ok();
                kill_own_group();
            });
            execute(&order)
        }
        Err(error) => Err(Failure::Fatal(format!("this command is for workers: {error}"))),
    };
    send(&Update::Ended(result));
    std::process::exit(0)
}

fn send(update: &Update) {
    let line = serde_json::to_string(update).expect("an update is plain data");
    // If the worker is gone, this process is about to end.
    writeln!(io::stdout(), "{line}").ok();
}

/// Converts an error of the file system. Another attempt may succeed.
fn cannot(doing: &str) -> impl Fn(io::Error) -> Failure + '_ {
    move |error| Failure::Task(format!("cannot {doing}: {error}"))
}

fn execute(order: &Order) -> Try<Output> {
    let folder = connect(order).map_err(cannot("use the file system"))?;
    match &order.assignment.step {
        Step::Task(work) => attempt(order, &folder, work),
        Step::Commit { results, mapped_bytes } => {
            commit(order, &folder, results, *mapped_bytes).map(|()| Output::default())
        }
        Step::Clean => {
            folder.remove().map(|()| Output::default()).map_err(cannot("remove the job's folder"))
        }
    }
}

fn connect(order: &Order) -> io::Result<Folder> {
    if let Some([ca, certificate, key]) = &order.tls {
        let own = Some((certificate.into(), key.into()));
        Connector::new(Tls::client(Files { own, ..Files::trusting(ca) })?).install();
    }
    let mut options = Options::default();
    options.near = order.near;
    Folder::at(
        Client::new(order.nodes.clone(), options),
        &order.assignment.paths.folder,
        order.assignment.paths.seal,
    )
}

fn attempt(order: &Order, folder: &Folder, work: &Work) -> Try<Output> {
    let (id, scratch, attempt) = (order.assignment.id.0, &order.scratch, work.attempt);
    let run = order.assignment.run;
    let cache = scratch.job(id).join(format!("bundle-{run}"));
    cache::fill(&cache, folder, run).map_err(cannot_write(&cache))?;
    let map = (attempt.task.phase == Phase::Map).then_some(attempt.task.number);
    let (mut job, numbers) = cache::open(&cache, map).map_err(cannot_read(&cache))?;
    (job.plan.id, job.plan.is_on_cluster) = (id.to_string(), true);
    mount(order, folder, &mut job.plan, numbers)?;
    let segments = work.sources.iter().map(|source| segment(order, source, attempt.task.number));
    let segments = segments.collect::<Try<Vec<_>>>()?;
    let mut options = AttemptOptions::new(attempt, scratch.attempt(id, attempt));
    (options.failures, options.is_last) = (work.failures, work.is_last);
    options.log = scratch.log(id, attempt);
    if attempt.task.phase == Phase::Reduce || job.plan.reduces == 0 {
        let output = folder.output(attempt).map_err(cannot("name the output"))?;
        options.result = Some(format!("synod://{output}").into());
    }
    let finished = thread::scope(|scope| {
        let ((_running, ended), job) = (channel::<()>(), &job);
        scope.spawn(move || {
            while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                send(&Update::Progress(job.progress()));
            }
        });
        job.run(&options, &segments)
    })?;
    if let Some(last) = finished.segments.last() {
        let offsets = finished.segments.iter().map(|segment| segment.range.start);
        let index: Vec<_> = offsets.chain([last.range.end]).flat_map(u64::to_le_bytes).collect();
        let path = scratch.index(id, attempt);
        fs::write(&path, index).map_err(cannot_write(&path))?;
    } else {
        // A worker that was cut off may outlive the job, and has then created its folder again.
        let bundle = folder.bundle(run).and_then(|path| wait(folder.files.find(&path)));
        if bundle.is_ok_and(|found| found.is_none()) {
            folder.remove().map_err(cannot("remove the job's folder"))?;
            return Err(Failure::Fatal("the job's folder was removed".into()));
        }
    }
    Ok(finished.output)
}

/// Makes all input paths refer to this cluster, and checks that the submitter may read them. The
/// plan comes from the submitter, and this process has a node's rights. `numbers` are the
/// numbers of the files in the whole job.
fn mount(order: &Order, folder: &Folder, plan: &mut Plan, numbers: Vec<u32>) -> Try<()> {
    let mut copies: BTreeMap<PathBuf, String> = BTreeMap::new();
    for (file, number) in plan.files.iter_mut().zip(numbers) {
        if plan.staged.contains(&number) {
            let copy = folder.input(number).map_err(cannot("name an input"))?;
            copies.insert(file.path.clone(), copy.to_string());
            file.forget_version();
        } else if !may_read(&order.assignment.grant.readable, &file.path) {
            let (denied, path) = (synod_tls::DENIED, file.path.display());
            return Err(Failure::Fatal(format!(
                "{denied}: the job's submitter may not read {path}"
            )));
        }
    }
    remote::mount(folder.files.clone(), copies);
    Ok(())
}

fn may_read(prefixes: &[String], input: &std::path::Path) -> bool {
    let path =
        Remote::named(input).and_then(|remote| remote.path.parse::<synod_fs_client::Path>().ok());
    let name = path.map(|path| format!("{path}/"));
    name.is_some_and(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
}

/// Finds a segment on this worker's disk.
fn segment(order: &Order, source: &Source, partition: u32) -> Try<Segment> {
    let fetch = Fetch { job: order.assignment.id.0, partition, map: source.attempt };
    let found = if WorkerId::of(source) == Some(order.worker) {
        order.scratch.own(fetch)
    } else {
        let path = order.scratch.fetched(fetch);
        fs::metadata(&path).map(|metadata| (path, 0..metadata.len()))
    };
    let (path, range) = found.map_err(|_| Failure::Missing(source.attempt))?;
    Ok(Segment { made_by: source.attempt, path, range })
}

/// Moves the outputs of the last phase into the draft, and renames that to the result. Any number
/// of workers may do this at the same time, or after a partial try.
fn commit(
    order: &Order,
    folder: &Folder,
    results: &[(Attempt, u64)],
    mapped_bytes: u64,
) -> Try<()> {
    let failed = cannot("publish the result");
    let plan = folder.header(order.assignment.run).map_err(&failed)?.plan;
    crate::local::check_not_empty(&plan, mapped_bytes)
        .map_err(|error| Failure::Fatal(error.to_string()))?;
    let target = match &order.assignment.paths.target {
        Some(target) => target.parse().map_err(io::Error::other),
        None => folder.result(),
    };
    let (draft, target) = (folder.draft().map_err(&failed)?, target.map_err(&failed)?);
    let exists =
        |path: &synod_fs_client::Path| wait(folder.files.find(path)).map(|found| found.is_some());
    let rename = |from: &synod_fs_client::Path, to: &synod_fs_client::Path| {
        folder.change(from, Change::Rename { to: to.clone(), replace: false })
    };
    let publish = || -> io::Result<Option<String>> {
        let mut expected = BTreeMap::new();
        for (&(attempt, bytes), number) in results.iter().zip(0..) {
            let Some(name) = plan.spec.part_name(number, bytes) else { continue };
            let part = draft.join(&name).map_err(io::Error::other)?;
            expected.insert(name, bytes);
            if let Some(refusal) = rename(&folder.output(attempt)?, &part)?
                && !exists(&part)?
            {
                return Ok(Some(refusal.to_string()));
            }
        }
        if exists(&draft)? {
            let found = wait(folder.files.list(&draft))?;
            let is_short = |(name, status): &&(String, synod_fs_client::Status)| {
                expected.get(name).is_some_and(|bytes| *bytes != status.size)
            };
            if let Some((name, _)) = found.iter().find(is_short) {
                return Ok(Some(format!("{name} does not have the size that its task wrote")));
            }
        }
        Ok(rename(&draft, &target)?.map(|refusal| refusal.to_string()))
    };
    let Some(refusal) = publish().map_err(&failed)? else { return Ok(()) };
    // The draft is gone only if another try has published it, or the whole folder was removed.
    let is_published = || Ok(!exists(&draft)? && exists(&folder.path)? && exists(&target)?);
    match is_published().map_err(&failed)? {
        true => Ok(()),
        false => Err(Failure::Fatal(format!("cannot move the result to {target}: {refusal}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_may_name_only_inputs_that_its_submitter_may_read() {
        let may = |input: &str| may_read(&["/data/ann/".into()], input.as_ref());
        assert!(may("synod://node:1/data/ann/a") && may("synod:///data/ann"));
        for input in ["synod:///data/anna/a", "synod:///data/ann/../bob/a", "/data/ann/a"] {
            assert!(!may(input), "{input}");
        }
    }
}
