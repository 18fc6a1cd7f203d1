//! The process in which a cluster's worker executes the steps of one job.
//!
//! The process has the worker's rights, and the plan comes from the submitter. It therefore checks
//! the plan against the job's grant, and confines the job's programs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use synod_fs_client::{Change, Client, Options};
use synod_mapreduce_client::step::{Order, Update};
use synod_mapreduce_core::cluster::{Fetch, Step, Trust, WorkerId};
use synod_mapreduce_core::{Attempt, Failure, Output, Phase, Source, Work};
use synod_sandbox::isolation::Isolation;
use synod_sandbox::{descendants, system};
use synod_tls::{Connector, DENIED, Files, Tls};

use super::cache;
use super::folder::Folder;
use crate::failure::{Try, cannot_read, cannot_write};
use crate::join::{self, JoinedFile};
use crate::plan::Plan;
use crate::portable::{AttemptOptions, Finished, Segment, Unpacked};
use crate::remote::{self, Remote, wait};
use crate::worker::kill_own_group;

/// Interval between reports of progress, and between samples of the attempt's memory.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// Executes the steps that the worker writes to standard input, and exits when that ends.
pub fn run_step() -> ! {
    let first = receive().map_err(|error| format!("this command is for workers: {error}"));
    let started = first.and_then(|order| match Session::start(&order) {
        Ok(session) => Ok((session, order)),
        Err(error) => Err(format!("cannot prepare the process of a task: {error}")),
    });
    let (mut session, first) = started.unwrap_or_else(|why| exit_with(Failure::Fatal(why)));

    let (sender, orders) = sync_channel(1);
    thread::spawn(move || {
        // The input ends when the worker stops the step or dies, also in the middle of a step.
        while receive().is_ok_and(|order| sender.send(order).is_ok()) {}
        exit()
    });
    for order in std::iter::once(first).chain(orders) {
        send(&Update::Ended(session.execute(&order)));
    }
    exit()
}

fn receive() -> io::Result<Order> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

fn send(update: &Update) {
    let line = serde_json::to_string(update).expect("an update is plain data") + "\n";
    // If the worker is gone, this process is about to end.
    io::stdout().write_all(line.as_bytes()).ok();
}

fn exit_with(failure: Failure) -> ! {
    send(&Update::Ended(Err(failure)));
    exit()
}

/// Ends this process and all its programs.
fn exit() -> ! {
    // Linux ends a PID namespace with its first process.
    if rustix::process::getpid().is_init() {
        std::process::exit(0);
    }
    descendants::end();
    kill_own_group()
}

/// The state that the steps of this process share.
struct Session {
    isolation: Option<Arc<Isolation>>,
    /// The client of the file system, and the addresses for which it was made.
    files: Option<(Vec<String>, Client)>,
}

impl Session {
    fn start(order: &Order) -> io::Result<Self> {
        let isolation = if order.confinement.why_not_isolated.is_none() {
            let hidden = order.confinement.hidden.iter().map(PathBuf::from);
            Some(Arc::new(Isolation::enter(hidden)?))
        } else {
            // Only Linux can adopt orphans. Elsewhere the process group is all that is ended.
            system::adopt_orphans().ok();
            None
        };
        if let Some([ca, certificate, key]) = &order.tls {
            let own = Some((certificate.into(), key.into()));
            Connector::new(Tls::client(Files { own, ..Files::trusting(ca) })?).install();
        }
        let founding = order.founding;
        Connector::current().with_founding(move || founding).install();
        Ok(Self { isolation, files: None })
    }

    fn execute(&mut self, order: &Order) -> Try<Output> {
        let folder = self.folder(order).map_err(cannot("use the file system"))?;
        match &order.assignment.step {
            Step::Task(work) => attempt(order, &folder, work, self.isolation.clone()),
            Step::Commit { results, mapped_bytes } => {
                reporting(|| commit(order, &folder, results, *mapped_bytes))
                    .map(|()| Output::default())
            }
            Step::Clean => reporting(|| folder.remove())
                .map(|()| Output::default())
                .map_err(cannot("remove the job's folder")),
        }
    }

    fn folder(&mut self, order: &Order) -> io::Result<Folder> {
        self.files.take_if(|(nodes, _)| *nodes != order.nodes);
        let (_, files) = self.files.get_or_insert_with(|| {
            let mut options = Options::default();
            options.near = order.near;
            (order.nodes.clone(), Client::new(order.nodes.clone(), options))
        });
        let paths = &order.assignment.paths;
        Folder::at(files.clone(), &paths.folder, paths.seal)
    }
}

/// Runs work that has no measure of progress. The worker ends a process that stays silent.
fn reporting<T>(work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let (_running, ended) = sync_channel::<()>(0);
        scope.spawn(move || {
            while ended.recv_timeout(WATCH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                send(&Update::Progress(0));
            }
        });
        work()
    })
}

/// Converts an error of the file system. Another attempt may succeed.
fn cannot(doing: &str) -> impl Fn(io::Error) -> Failure + '_ {
    move |error| Failure::Task(format!("cannot {doing}: {error}"))
}

fn attempt(
    order: &Order,
    folder: &Folder,
    work: &Work,
    isolation: Option<Arc<Isolation>>,
) -> Try<Output> {
    let (id, scratch, attempt) = (order.assignment.id.0, &order.scratch, work.attempt);
    let mut options = AttemptOptions::new(attempt, scratch.attempt(id, attempt));
    (options.failures, options.is_last) = (work.failures, work.is_last);
    options.log = scratch.log(id, attempt);
    log_to(&options).map_err(cannot_write(&options.log))?;

    let run = order.assignment.run;
    let cache = scratch.job(id).join(format!("bundle-{run}"));
    reporting(|| cache::fill(&cache, folder, run)).map_err(cannot_write(&cache))?;
    let map = (attempt.task.phase == Phase::Map).then_some(attempt.task.number);
    let (mut job, numbers) = cache::open(&cache, map).map_err(cannot_read(&cache))?;
    check_trust(order, &job.plan)?;
    (job.plan.id, job.plan.is_on_cluster, job.plan.isolation) = (id.to_string(), true, isolation);
    // The sort spills to disk sooner, and so leaves room for the programs.
    job.plan.worker_bytes = job.plan.worker_bytes.min(order.confinement.memory_bytes / 4);
    mount(order, folder, &mut job.plan, numbers)?;

    let segments = (work.sources.iter().zip(&order.fetched))
        .map(|(source, fetched)| segment(order, source, fetched.clone(), attempt.task.number));
    let segments = segments.collect::<Try<Vec<_>>>()?;
    if attempt.task.phase == Phase::Reduce || job.plan.reduces == 0 {
        let output = folder.output(attempt).map_err(cannot("name the output"))?;
        options.result = Some(format!("synod://{output}").into());
    }
    let finished = run_watched(order, &job, &options, &segments)?;

    if let Some(last) = finished.segments.last() {
        let offsets = finished.segments.iter().map(|segment| segment.range.start);
        let index: Vec<_> = offsets.chain([last.range.end]).flat_map(u64::to_le_bytes).collect();
        let path = scratch.index(id, attempt);
        fs::write(&path, index).map_err(cannot_write(&path))?;
    } else {
        // A worker that was cut off may outlive the job, and has then created its folder again.
        let find = |path| reporting(|| wait(folder.files.find(&path)));
        let bundle = folder.bundle(run).and_then(find);
        if bundle.is_ok_and(|found| found.is_none()) {
            folder.remove().map_err(cannot("remove the job's folder"))?;
            return Err(Failure::Fatal("the job's folder was removed".into()));
        }
    }
    Ok(finished.output)
}

/// Creates the attempt's folder and log. Built-in jobs and panics print to standard error.
fn log_to(options: &AttemptOptions) -> io::Result<()> {
    fs::create_dir_all(&options.scratch)?;
    let log = File::options().create(true).append(true).open(&options.log)?;
    Ok(rustix::stdio::dup2_stderr(log)?)
}

/// Refuses programs that the submitter may not run on this worker. The leader then tries the others.
fn check_trust(order: &Order, plan: &Plan) -> Try<()> {
    let why = match (order.assignment.grant.trust, &order.confinement.why_not_isolated) {
        _ if !plan.has_programs() => return Ok(()),
        (_, Some(why)) if order.confinement.needs_isolation => format!(
            "the worker cannot isolate programs from its machine's key, because {why}; run `synod \
             join` there as root, or accept the risk with `switch_user = false` in its jobs.toml"
        ),
        (Trust::Full, _) | (Trust::Isolated, None) => return Ok(()),
        (Trust::Isolated, Some(why)) => format!(
            "the worker cannot isolate programs, because {why}; it runs them only for users with \
             write on all of jobs"
        ),
        _ => "the job's submitter may run only built-in jobs".into(),
    };
    Err(Failure::Fatal(format!("{DENIED}: {why}")))
}

/// Runs an attempt, reports its progress, and ends this process if it uses too much memory.
fn run_watched(
    order: &Order,
    job: &Unpacked,
    options: &AttemptOptions,
    segments: &[Segment],
) -> Try<Finished> {
    thread::scope(|scope| {
        let (_running, ended) = sync_channel::<()>(0);
        scope.spawn(move || {
            while ended.recv_timeout(WATCH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                send(&Update::Progress(job.progress()));
                if descendants::excess_memory_bytes(order.confinement.memory_bytes).is_some() {
                    exit_with(order.confinement.out_of_memory());
                }
                job.reap_orphans();
            }
        });
        job.run(options, segments)
    })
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
            let path = file.path.display();
            return Err(Failure::Fatal(format!(
                "{DENIED}: the job's submitter may not read {path}"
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
fn segment(
    order: &Order,
    source: &Source,
    fetched: Option<Range<u64>>,
    partition: u32,
) -> Try<Segment> {
    let job = order.assignment.id.0;
    let found = if WorkerId::of(source) == Some(order.worker) {
        order.scratch.own(Fetch { job, partition, map: source.attempt }).ok()
    } else {
        fetched.map(|range| (order.scratch.fetched_segments(job), range))
    };
    let (path, range) = found.ok_or(Failure::Missing(source.attempt))?;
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
        let mut outputs = Vec::new();
        for &(attempt, bytes) in results {
            let path = format!("synod://{}", folder.output(attempt)?).into();
            outputs.push(JoinedFile { path, bytes });
        }
        remote::mount(folder.files.clone(), BTreeMap::new());

        let mut expected = BTreeMap::new();
        for (JoinedFile { path, bytes }, name) in join::files(&plan, &outputs)? {
            let (_, from) = Remote::named(&path).expect("the outputs are remote").resolve()?;
            let part = draft.join(&name).map_err(io::Error::other)?;
            expected.insert(name, bytes);
            if let Some(refusal) = rename(&from, &part)?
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
