//! From what somebody asks for to a plan: everything that can be wrong is found before anything is started.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use crate::input::{self, InputFile, Reader, Split};
use crate::plan::Plan;
use crate::remote::Remote;
use crate::{Code, Job, JobError, Order, Spec, builtin, command};

/// Memory for sorting of each worker, unless told otherwise.
const WORKER_BYTES: u64 = 128 << 20;
/// Sorting needs at least so much.
const MIN_WORKER_BYTES: u64 = 1 << 20;
/// To cut a total order into even parts, so many places of the input are looked at.
const SAMPLES: usize = 64;
const SAMPLE_BYTES: u64 = 16 << 10;

/// Plans a job; `create` makes its folder once nothing else can be wrong.
pub(crate) fn plan(
    mut spec: Spec,
    worker: Vec<String>,
    earlier: Vec<PathBuf>,
    create: impl FnOnce() -> Result<Job, JobError>,
) -> Result<(Job, Plan), JobError> {
    let cwd = std::env::current_dir().map_err(JobError::system("find the current folder"))?;
    check(&spec, &cwd)?;
    let files = input::find(&spec.inputs)?;
    let splits = input::cut(&files, spec.split_bytes, spec.whole_files);
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
    let workers = spec.workers.unwrap_or(cores).max(1);
    let reduces = match spec.code {
        Code::Grep { .. } => 0,
        // One reduce sees all counts.
        Code::Top(..) => 1,
        // What is printed is in order.
        Code::Count(_) if spec.output.is_none() => 1,
        _ => spec.reduces.unwrap_or(workers),
    };
    let cuts = match spec.code {
        Code::Sort(order) if reduces > 1 => sample(&files, &splits, order, reduces),
        _ => Vec::new(),
    };
    let memory = spec.memory_bytes.map_or(WORKER_BYTES, |bytes| bytes / u64::from(workers));
    if memory < MIN_WORKER_BYTES {
        return Err(JobError::usage("the memory is less than 1 MiB for each worker"));
    }
    let local = spec.output.as_deref().filter(|output| Remote::named(output).is_none());
    let scratch_of = |id: &str| scratch(local, &cwd, id);
    let output = local.map(|output| cwd.join(output)).or_else(|| spec.output.clone());
    let job = create()?;
    let scratch = scratch_of(&job.id).unwrap_or_else(|| job.folder.join("scratch"));
    spec.output = output;
    let plan = Plan {
        id: job.id.clone(),
        files,
        splits,
        reduces,
        workers,
        worker_bytes: memory,
        cuts,
        cwd,
        scratch,
        folder: job.folder.clone(),
        worker,
        earlier,
        spec,
    };
    let text = serde_json::to_vec(&plan).expect("a plan is plain data");
    let path = job.folder.join(Plan::FILE);
    fs::write(&path, text).map_err(JobError::system(format!("write {}", path.display())))?;
    Ok((job, plan))
}

fn check(spec: &Spec, cwd: &Path) -> Result<(), JobError> {
    builtin::check(&spec.code)?;
    if let Code::Programs { map, combine, reduce } = &spec.code {
        let commands = [Some(map), combine.as_ref(), reduce.as_ref()];
        commands.into_iter().flatten().try_for_each(|it| command::check(it, cwd))?;
    }
    if spec.split_bytes == 0 {
        return Err(JobError::usage("a split must have a byte at least"));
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

/// Beside the output, so that it can be moved there at once.
fn scratch(output: Option<&Path>, cwd: &Path, id: &str) -> Option<PathBuf> {
    let output = cwd.join(output?);
    let name = output.file_name()?.to_string_lossy().into_owned();
    Some(output.with_file_name(format!(".{name}.job-{id}")))
}

/// Keys that cut the input into even parts, as far as a sample tells.
fn sample(files: &[InputFile], splits: &[Split], order: Order, reduces: u32) -> Vec<Vec<u8>> {
    use std::io::Read;
    let pieces: Vec<_> = splits.iter().flatten().collect();
    let mut keys = Vec::new();
    for sample in 0..SAMPLES {
        let Some(piece) = pieces.get(sample * pieces.len() / SAMPLES) else { break };
        let mut piece = **piece;
        let is_plain = files[piece.file as usize].format == input::Format::Plain;
        if is_plain && piece.bytes > SAMPLE_BYTES {
            // Samples of one piece are from different places.
            let room = piece.bytes - SAMPLE_BYTES;
            piece.offset += room * (sample as u64 * 7 % SAMPLES as u64) / SAMPLES as u64;
            piece.bytes = SAMPLE_BYTES;
        }
        let read = AtomicU64::new(0);
        let mut text = Vec::new();
        let mut reader = Reader::new(files, std::slice::from_ref(&piece), &read);
        // What cannot be read is told by the task that has to.
        reader.by_ref().take(SAMPLE_BYTES).read_to_end(&mut text).ok();
        let whole = memchr::memrchr(b'\n', &text).map_or(text.len(), |end| end + 1);
        let lines = crate::functions::lines(&text[..whole]);
        keys.extend(lines.map(|line| builtin::sort::key(order, line).into_owned()));
    }
    keys.sort_unstable();
    let cuts = (1..reduces as usize).map(|cut| keys.get(cut * keys.len() / reduces as usize));
    let cuts = cuts.map(|cut| cut.cloned().unwrap_or_default());
    cuts.collect()
}
