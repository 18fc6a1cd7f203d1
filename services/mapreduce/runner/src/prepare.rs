//! Turns a job's specification into a plan, and checks it before anything is started.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use crate::hadoop::keys::KeyOptions;
use crate::hadoop::shipped::{self, Shipped};
use crate::input::{self, InputFile, Mode, Reader, Split};
use crate::plan::Plan;
use crate::remote::Remote;
use crate::{Code, Job, JobError, Order, Spec, builtin, command};

/// Default memory for sorting, per worker.
const WORKER_BYTES: u64 = 128 << 20;
/// Minimum memory for sorting, per worker.
const MIN_WORKER_BYTES: u64 = 1 << 20;
/// Number of input samples taken to divide a total order into even partitions.
const SAMPLES: usize = 64;
const SAMPLE_BYTES: u64 = 16 << 10;

/// Plans a job. `create` makes its folder after all checks have passed. Without a `worker`
/// command, the job is for other machines.
pub(crate) fn plan(
    mut spec: Spec,
    worker: Vec<String>,
    earlier: Vec<PathBuf>,
    create: impl FnOnce() -> Result<Job, JobError>,
) -> Result<(Job, Plan), JobError> {
    let cwd = std::env::current_dir().map_err(JobError::system("find the current folder"))?;
    let shipped = shipped::resolve(&spec.shipped_files, &cwd)?;
    check(&spec, &cwd, &shipped, worker.is_empty())?;
    let files = input::find(&spec, &cwd)?;
    builtin::tabular::prepare(&mut spec, &files)?;
    let splits = input::cut(&files, &spec);
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
    let workers = spec.workers.unwrap_or(cores).max(1);
    let reduces = match spec.code {
        Code::Grep { .. } => 0,
        // A single reduce must see all counts.
        Code::Top(..) => 1,
        // A single reduce keeps the printed output sorted.
        Code::Count(_) if spec.output.is_none() => 1,
        _ => spec.reduces.unwrap_or(workers),
    };
    let cuts = match spec.code {
        Code::Sort(order) if reduces > 1 => sample(&files, &splits, &spec, order, reduces),
        _ => Vec::new(),
    };
    let memory = spec.memory_bytes.map_or(WORKER_BYTES, |bytes| bytes / u64::from(workers));
    if memory < MIN_WORKER_BYTES {
        return Err(JobError::usage("the memory limit leaves less than 1 MiB for each worker"));
    }
    let local = spec.output.as_deref().filter(|output| Remote::named(output).is_none());
    let local = local.map(|output| cwd.join(output));
    let job = create()?;
    let scratch = match &local {
        Some(output) => folder_beside(output, &job.id),
        None => job.folder.join("scratch"),
    };
    spec.output = local.or(spec.output);
    let work_folder = shipped::link(shipped, &cwd, job.folder.join("work"))
        .map_err(JobError::system("link the files of -files"))?;
    let plan = Plan {
        id: job.id.clone(),
        files,
        splits,
        reduces,
        workers,
        worker_bytes: memory,
        cuts,
        cwd,
        work_folder,
        scratch,
        folder: job.folder.clone(),
        worker,
        earlier,
        staged: Default::default(),
        is_on_cluster: false,
        is_unpacked: false,
        isolation: None,
        spec,
    };
    plan.write()?;
    Ok((job, plan))
}

fn check(spec: &Spec, cwd: &Path, shipped: &Shipped, is_remote: bool) -> Result<(), JobError> {
    builtin::check(&spec.code)?;
    if let Code::Programs { map, combine, reduce } = &spec.code {
        let commands = [Some(map), combine.as_ref(), reduce.as_ref()];
        // Other machines have their own `PATH` and their own absolute paths.
        let is_here = |line: &&String| {
            let program = line.split_whitespace().next().unwrap_or("./");
            !is_remote || program.contains('/') && !program.starts_with('/')
        };
        commands
            .into_iter()
            .flatten()
            .filter(is_here)
            .try_for_each(|line| command::check(spec, line, cwd, shipped))?;
    } else if spec.keys != KeyOptions::default() || !shipped.is_empty() {
        return Err(JobError::usage("Hadoop's key settings and shipped files need programs"));
    }
    let converts = spec.keys.reducer_separator.is_some() && spec.separator != b'\t';
    if converts && spec.reduces == Some(0) {
        let what =
            "stream.map.output.field.separator is not supported in a job without reduce tasks";
        return Err(JobError::usage(what));
    }
    if spec.split_bytes == 0 {
        return Err(JobError::usage("the split size must be at least 1 byte"));
    }
    let Some(output) = &spec.output else { return Ok(()) };
    if let Some(remote) = Remote::named(output) {
        let unusable = |error| JobError::usage(format!("the output {}: {error}", output.display()));
        return remote.check_vacant().map_err(unusable);
    }
    let output = cwd.join(output);
    if output.symlink_metadata().is_ok() {
        let what = format!("the output {} exists; name another, or remove it", output.display());
        return Err(JobError::usage(what));
    }
    let parent = output.parent().unwrap_or(cwd);
    if !parent.is_dir() {
        let what = format!("there is no folder {} for the output", parent.display());
        return Err(JobError::usage(what));
    }
    Ok(())
}

/// The path of a working folder of the job `id`. It is beside the output, so that the result can be
/// renamed into place. The output may be in a mounted bucket, and S3 hides only names of this form.
pub(crate) fn folder_beside(output: &Path, id: &str) -> PathBuf {
    let name = output.file_name().unwrap_or_default().to_string_lossy();
    let hash = synod_codec::hash(format!("{name}/{id}").as_bytes());
    output.with_file_name(format!(".job-{hash:016x}"))
}

/// Estimates from a sample the keys that divide the input into even partitions.
fn sample(
    files: &[InputFile],
    splits: &[Split],
    spec: &Spec,
    order: Order,
    reduces: u32,
) -> Vec<Vec<u8>> {
    use std::io::Read;
    let pieces: Vec<_> = splits.iter().flatten().collect();
    let mut keys = Vec::new();
    let mut tables = builtin::tabular::Sampler::default();
    for sample in 0..SAMPLES {
        let Some(piece) = pieces.get(sample * pieces.len() / SAMPLES) else { break };
        let mut piece = **piece;
        if files[piece.file as usize].is_splittable() && piece.bytes > SAMPLE_BYTES {
            // Take samples of the same piece at different offsets.
            let room = piece.bytes - SAMPLE_BYTES;
            piece.offset += room * (sample as u64 * 7 % SAMPLES as u64) / SAMPLES as u64;
            piece.bytes = SAMPLE_BYTES;
        }
        let read = AtomicU64::new(0);
        let mut text = Vec::new();
        let mut reader = Reader::new(files, std::slice::from_ref(&piece), Mode::Lines, &read);
        // Ignore read errors here: the map task reports them.
        reader.by_ref().take(SAMPLE_BYTES).read_to_end(&mut text).ok();
        if let Some(table) = &spec.table {
            let file = &files[piece.file as usize];
            keys.extend(tables.keys(file, &text, order, table));
            continue;
        }
        let whole = memchr::memrchr(b'\n', &text).map_or(text.len(), |end| end + 1);
        let lines = crate::functions::lines(&text[..whole]);
        keys.extend(lines.map(|line| builtin::sort::Sort::key_of(order, line)));
    }
    keys.sort_unstable();
    let cuts = (1..reduces as usize).map(|cut| keys.get(cut * keys.len() / reduces as usize));
    let cuts = cuts.map(|cut| cut.cloned().unwrap_or_default());
    cuts.collect()
}
