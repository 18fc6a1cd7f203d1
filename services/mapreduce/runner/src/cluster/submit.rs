//! Plans a job, fills its folder in the file system, and submits it.

use std::collections::{BTreeMap, BTreeSet};

use std::io::{self, Read};
use std::thread;
use std::time::{Duration, Instant};

use synod_engine::{NodeId, SmallMap};
use synod_fs_client::disks::is_disk;
use synod_fs_client::{Error, Layout, Path, Server};
use synod_mapreduce_client::Outcome;
use synod_mapreduce_core::cluster::{JobId, JobView, Paths, Seal, Split, Submission};

use super::folder::{Folder, PRIVATE_MODE};
use super::{Cluster, ClusterError, Result};
use crate::input::Piece;
use crate::plan::Plan;
use crate::portable::Bundle;
use crate::remote::{Remote, block_on, wait};
use crate::{JobError, Kind, Spec, input, local};

/// Time to wait for a first worker, which a cluster that has just started may lack.
const WORKER_WAIT: Duration = Duration::from_secs(5);
/// Number of input files that are copied at the same time.
const UPLOAD_THREADS: usize = 4;
/// The smallest chunk size of a copied input.
const MIN_CHUNK_BYTES: u64 = 64 << 10;
/// Maximum length of each part of a job's description, in characters.
const MAX_DESCRIBED_CHARS: usize = 400;
/// Number of inputs that a job's description names.
const DESCRIBED_INPUTS: usize = 3;

impl Cluster {
    pub(super) fn submit(&self, mut spec: Spec) -> Result<JobId> {
        let (max_running, slots) = (spec.workers, self.slots()?);
        spec.workers.get_or_insert(slots);
        let temporary =
            tempfile::tempdir().map_err(JobError::system("create a temporary folder"))?;
        let mut bundle = Bundle::plan(spec, temporary.path())?;
        bundle.plan.staged = self.foreign_inputs(&bundle.plan)?;
        let (plan, spec) = (&bundle.plan, &bundle.plan.spec);
        let target = self.target(spec)?;
        let parent = target.as_ref().map_or(self.staging.clone(), |path| path.parent().to_string());
        let name =
            format!("{}/.job-{:016x}", parent.trim_end_matches('/'), synod_io::random::u64());
        let folder = Folder::at(self.files.clone(), &name, Seal::default())
            .map_err(|error| JobError::usage(format!("--staging {parent}: {error}")))?;
        let split = |number| Split { bytes: plan.split_bytes(number), hosts: Vec::new() };
        let mut submission = Submission {
            what: describe(spec),
            paths: Paths {
                folder: folder.path.to_string(),
                target: target.map(|path| path.to_string()),
                seal: Seal::default(),
            },
            output: spec.output.as_ref().map(|output| output.display().to_string()),
            splits: (0..bundle.maps()).map(split).collect(),
            reduces: plan.reduces,
            max_attempts: spec.max_attempts.max(1),
            backups: spec.backups,
            max_running,
        };
        submission.check().map_err(JobError::usage)?;
        let filled = fill(self, &folder, &bundle).and_then(|()| {
            submission.paths.seal = folder.upload_bundle(&bundle, 0)?;
            locate(&folder, plan, &mut submission.splits)
        });
        let submitted = match filled {
            Ok(()) if plan.has_programs() => {
                block_on(self.jobs.submit_programs(&submission))?.map_err(ClusterError::Request)
            }
            Ok(()) => block_on(self.jobs.submit(&submission))?.map_err(ClusterError::Request),
            Err(error) => Err(cannot_stage(&folder, &error).into()),
        };
        match &submitted {
            Err(ClusterError::Request(error)) if error.outcome == Outcome::Unknown => {}
            // The first failure is the one to report.
            Err(_) => drop(folder.remove()),
            Ok(_) => {}
        }
        submitted
    }

    /// The total number of slots of the workers that can take tasks.
    fn slots(&self) -> Result<u32> {
        let deadline = Instant::now() + WORKER_WAIT;
        loop {
            let workers = self.workers()?;
            let usable = workers.iter().filter(|worker| !worker.is_full && !worker.is_draining);
            match usable.map(|worker| worker.slots).sum() {
                0 if Instant::now() < deadline => thread::sleep(Duration::from_millis(100)),
                0 => {
                    let what = "the cluster has no worker with room on its disk; `synod job worker` \
                                adds one; nothing was changed";
                    return Err(JobError::new(Kind::Failed, what).into());
                }
                slots => return Ok(slots),
            }
        }
    }

    /// Whether a remote path is in this cluster, whose nodes may have other names too.
    fn has(&self, remote: &Remote<'_>) -> io::Result<bool> {
        let addresses = |client: &synod_fs_client::Client| {
            let servers = wait(client.servers())?.into_iter();
            io::Result::Ok(servers.map(|(id, server)| (id, server.address)).collect::<Vec<_>>())
        };
        Ok(addresses(&remote.resolve()?.0)? == addresses(&self.files)?)
    }

    /// The numbers of the input files that are not in the cluster's file system.
    fn foreign_inputs(&self, plan: &Plan) -> io::Result<BTreeSet<u32>> {
        let (mut known, mut foreign) = (BTreeMap::new(), BTreeSet::new());
        for (file, number) in plan.files.iter().zip(0..) {
            let remote = Remote::named(&file.path);
            if let Some(remote) = remote.as_ref().filter(|remote| !known.contains_key(remote.nodes))
            {
                known.insert(remote.nodes, self.has(remote)?);
            }
            if !remote.is_some_and(|remote| known[remote.nodes]) {
                foreign.insert(number);
            }
        }
        Ok(foreign)
    }

    /// The path of the result, if it is in the cluster's file system.
    fn target(&self, spec: &Spec) -> Result<Option<Path>> {
        let Some(remote) = spec.output.as_deref().and_then(Remote::named) else { return Ok(None) };
        if !self.has(&remote)? {
            return Err(JobError::usage("the output is in another cluster than the job").into());
        }
        Ok(Some(remote.resolve()?.1))
    }

    /// Writes the bundle for the next run of a failed job. Files that were shipped from the current
    /// folder are read again, so that a corrected program takes effect.
    pub(super) fn ship_again(&self, view: &JobView) -> Result<Seal> {
        let (folder, temporary) = (self.folder(view)?, tempfile::tempdir()?);
        let mut bundle = folder.extract(view.run, temporary.path())?;
        for (file, number) in bundle.plan.files.iter().zip(0..) {
            // A copy outlives its original, such as standard input.
            let is_gone = bundle.plan.staged.contains(&number) && !file.path.exists();
            if !is_gone && let Err(error) = file.verify() {
                let what = format!("{}: {error}; start a new job", file.path.display());
                return Err(JobError::usage(what).into());
            }
        }

        bundle.refresh(temporary.path(), &std::env::current_dir()?)?;
        Ok(folder
            .upload_bundle(&bundle, view.run + 1)
            .map_err(|error| cannot_stage(&folder, &error))?)
    }
}

/// The job's code and its inputs. The plan, which has all of them, is removed after the job.
fn describe(spec: &Spec) -> String {
    let shorten = |text: &str| String::from_iter(text.chars().take(MAX_DESCRIBED_CHARS));
    let paths = spec.input_paths.iter().map(|path| path.display().to_string());
    let inputs = spec.inputs.iter().cloned().chain(paths);
    let mut names = Vec::from_iter(inputs.take(DESCRIBED_INPUTS).map(|name| shorten(&name)));
    let unnamed = spec.inputs.len() + spec.input_paths.len() - names.len();
    if unnamed > 0 {
        names.push(format!("and {unnamed} more"));
    }
    format!("{} on {}", shorten(&local::describe(spec)), names.join(", "))
}

fn cannot_stage(folder: &Folder, error: &io::Error) -> JobError {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    let hint = match cause {
        Some(Error::Denied(_)) => "; --staging or --output names a directory that you may write",
        _ => "",
    };
    let what = format!("cannot copy the job to {}: {error}{hint}; no job was started", folder.path);
    JobError::new(Kind::Failed, what)
}

fn fill(cluster: &Cluster, folder: &Folder, bundle: &Bundle) -> io::Result<()> {
    let plan = &bundle.plan;
    folder.make()?;
    // Only the submitter creates the draft. Its absence then proves that it was published.
    let draft = folder.draft()?;
    wait(folder.files.make_directory(&draft))?;
    if let Some(marker) = plan.spec.success_marker() {
        folder.upload(
            &draft.join(marker).map_err(io::Error::other)?,
            Layout::default(),
            0o644,
            io::empty(),
        )?;
    }

    // A chunk for each split lets every map read from one host.
    let mut chunk_bytes = BTreeMap::new();
    for piece in plan.splits.iter().flatten().filter(|piece| piece.offset > 0) {
        let bytes = chunk_bytes.entry(piece.file).or_insert(piece.offset);
        *bytes = piece.offset.min(*bytes);
    }
    let copy = |&number: &u32| {
        let (file, mut layout) = (&plan.files[number as usize], Layout::default());
        if let Some(bytes) = chunk_bytes.get(&number) {
            layout.chunk_bytes = (*bytes).clamp(MIN_CHUNK_BYTES, layout.chunk_bytes.into()) as u32;
        }
        let named =
            |error: io::Error| io::Error::other(format!("{}: {error}", file.path.display()));
        let source = input::open(&file.path).map_err(named)?.take(file.bytes);
        folder.upload(&folder.input(number)?, layout, PRIVATE_MODE, source)?;
        file.verify().map_err(named)
    };
    thread::scope(|scope| {
        let share =
            |first| plan.staged.iter().skip(first).step_by(UPLOAD_THREADS).try_for_each(copy);
        let threads =
            (0..UPLOAD_THREADS).map(|first| scope.spawn(move || cluster.scoped(|| share(first))));
        let threads: Vec<_> = threads.collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("an upload does not panic"))
    })
}

/// Sets the hosts of each split: those that have the middle of its largest piece.
fn locate(folder: &Folder, plan: &Plan, splits: &mut [Split]) -> io::Result<()> {
    let servers = wait(folder.files.servers())?;
    let mut holders: BTreeMap<u32, BTreeMap<u64, Vec<NodeId>>> = BTreeMap::new();
    for (pieces, split) in plan.splits.iter().zip(splits) {
        let Some(&Piece { file, offset, bytes }) = pieces.iter().max_by_key(|piece| piece.bytes)
        else {
            continue;
        };
        if let std::collections::btree_map::Entry::Vacant(entry) = holders.entry(file) {
            let planned = &plan.files[file as usize];
            let path = match Remote::named(&planned.path) {
                Some(remote) if !plan.staged.contains(&file) => remote.resolve()?.1,
                _ => folder.input(file)?,
            };
            let chunks = wait(wait(folder.files.open(&path))?.chunks(0..planned.bytes))?;
            entry.insert(chunks.into_iter().map(|(start, chunk)| (start, chunk.holders)).collect());
        }
        let chunk = holders[&file].range(..=offset + bytes / 2).next_back();
        split.hosts = chunk.map(|(_, holders)| hosts(holders, &servers)).unwrap_or_default();
    }
    Ok(())
}

/// Translates a chunk's holders into the locations of workers. A disk of a storage node is local to
/// the members on its host, and to the other workers there.
fn hosts(holders: &[NodeId], servers: &SmallMap<NodeId, Server>) -> Vec<NodeId> {
    let mut hosts = Vec::new();
    for holder in holders {
        let Some(disk) = servers.get(holder).filter(|_| is_disk(*holder)) else {
            hosts.push(*holder);
            continue;
        };
        let host = Split::host_id(&disk.address);
        let members = servers.iter().filter(|(id, _)| !is_disk(**id));
        let neighbors = members.filter(|(_, member)| Split::host_id(&member.address) == host);
        hosts.push(host);
        hosts.extend(neighbors.map(|(id, _)| *id));
    }
    let mut seen = BTreeSet::new();
    hosts.into_iter().filter(|host| seen.insert(*host)).take(Split::MAX_HOSTS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_local_to_the_members_and_the_workers_on_its_host() {
        let addresses = [(1, "a:1"), (2, "b:1"), (1_000_001, "b:2"), (1_000_002, "c:2")];
        let servers = SmallMap::from(addresses.map(|(id, address)| {
            let (address, rack) = (address.into(), String::new());
            (NodeId(id), Server { address, rack, is_up: true, is_full: false, is_alone: false })
        }));
        let [on_b, on_c] = ["b:9", "c:9"].map(Split::host_id);
        assert_eq!(hosts(&[1_000_001, 1_000_002].map(NodeId), &servers), [on_b, NodeId(2), on_c]);
        assert_eq!(hosts(&[NodeId(1)], &servers), [NodeId(1)]);
    }
}
