//! `synod job`: MapReduce on this machine or on a cluster. This crate turns arguments into a
//! `Spec`; the library runs it.

mod args;
mod cluster;
mod declaration;
mod hadoop;
#[cfg(feature = "kit")]
pub mod kit;
mod place;
mod progress;
mod show;
mod spark;
mod stdin;
mod stop;
mod table_args;
mod worker;

use clap::{Args, Subcommand};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_mapreduce_runner::{Jobs, Kind, Launch, Spec};

use args::{BuiltIn, RunArgs};
use place::{PlaceArgs, RunOn};

pub use declaration::COMMANDS;

/// The arguments of `synod job`.
#[derive(Args, Debug)]
struct JobArgs {
    #[command(flatten)]
    place: PlaceArgs,
    #[command(subcommand)]
    job: Job,
}

/// The subcommands of `synod job`.
#[derive(Subcommand, Debug)]
enum Job {
    /// Run programs as map and reduce over files; Hadoop Streaming's flags are understood too
    Run(Box<RunArgs>),
    /// Run a job that needs no code
    #[command(flatten)]
    BuiltIn(BuiltIn),
    /// Take Hadoop's command line: streaming jobs, `fs` and `version`
    Hadoop(hadoop::HadoopCommand),
    /// Show all jobs
    #[command(visible_aliases = ["ls", "ps"])]
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show a job's progress or result
    Status {
        /// The job's number; by default the latest job
        id: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Print what the tasks of a job printed on standard error
    #[command(visible_alias = "log")]
    Logs {
        /// The job's number; by default the latest job
        id: Option<String>,
        /// Show only this task, such as `map-3`
        task: Option<String>,
    },
    /// Cancel a job and free its disk space
    #[command(visible_alias = "kill")]
    Cancel {
        /// The job's number; by default the latest job
        id: Option<String>,
        /// Succeed if there is no such job
        #[arg(long)]
        if_exists: bool,
        /// Exit with 1 if there is no such job; the default
        #[arg(long, conflicts_with = "if_exists")]
        must_exist: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Continue an interrupted or failed job; finished tasks are kept
    Resume {
        /// The job's number; by default the latest job
        id: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Run one attempt; started by Spark's executors
    #[command(hide = true)]
    SparkAttempt,
    /// Run one task again by itself, and print its output
    Try {
        /// The job's number
        id: String,
        /// The task, such as `map-3`
        task: String,
    },
    /// Run a worker of a cluster on this machine
    Worker(worker::WorkerArgs),
    /// Show the workers of a cluster
    Workers {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Execute steps of a job; started by a cluster's worker
    #[command(hide = true)]
    ClusterStep,
    /// End a running job, and keep what it has finished; `cancel` frees that
    ///
    /// A job on this machine continues with `resume`. A job that runs on a cluster or on Spark cannot
    /// pause, and is cancelled. A job that does not run is left as it is.
    Stop(stop::StopArgs),
}

/// The arguments with which a job starts its workers.
const WORKER_ARGUMENTS: [&str; 2] = ["job", "worker"];

/// Never returns in a worker of a job on this machine. Parsing the command line would be most of
/// the time that such a worker takes to start.
fn serve_if_worker() -> Option<std::process::ExitCode> {
    if Launch::is_worker() && std::env::args_os().skip(1).eq(WORKER_ARGUMENTS) {
        find_nodes_like_other_commands();
        Launch::serve()
    }
    None
}

fn find_nodes_like_other_commands() {
    synod_mapreduce_runner::find_nodes_with(|hosts| {
        synod_cli::target::addresses_in_url(hosts).map_err(|failure| failure.what)
    });
}

fn run(args: JobArgs) -> Result<Exit> {
    find_nodes_like_other_commands();
    let JobArgs { place, job } = args;
    match &job {
        Job::Stop(args) => return stop::run(&place, args),
        Job::Worker(_) | Job::Hadoop(_) if place.timeout_ms.is_some() => {
            return Err(Failure::usage("this command takes no --timeout; nothing was changed"));
        }
        Job::Worker(_) if Launch::is_worker() => Launch::serve(),
        Job::Worker(args) => return worker::run(&place, args),
        Job::ClusterStep => {
            synod_cli::oom::yield_to_parent();
            synod_mapreduce_runner::cluster::run_step()
        }
        Job::Hadoop(_) | Job::SparkAttempt => return run_locally(job),
        _ => {}
    }
    match &place.run_on {
        RunOn::Cluster => cluster::run(&place, job),
        _ if matches!(job, Job::Workers { .. }) => cluster::run(&place, job),
        _ if place.has_cluster_flags() => Err(needs_cluster()),
        RunOn::Local => run_locally(job),
        RunOn::Spark(master) => spark::run(master.as_str(), job),
    }
}

fn needs_cluster() -> Failure {
    Failure::usage("--cluster, --staging and --timeout need --run-on cluster; nothing was changed")
}

fn run_locally(job: Job) -> Result<Exit> {
    let jobs = Jobs::default();
    match job {
        Job::Run(args) => args.spec().and_then(|(spec, json)| start(spec, json)),
        Job::BuiltIn(job) => job.spec().and_then(|(spec, json)| start(spec, json)),
        Job::Hadoop(command) => hadoop::run(&command),
        Job::List { json } => show::list(&jobs, json),
        Job::Status { id, json } => show::status(&find(&jobs, id.as_deref(), json)?, json),
        Job::Logs { id, task } => show::logs(&find(&jobs, id.as_deref(), false)?, task.as_deref()),
        Job::Cancel { id, if_exists, json, .. } => match find(&jobs, id.as_deref(), json) {
            Err(absent) if if_exists && absent.exit == Exit::No => {
                if json {
                    print_json(&serde_json::json!({ "id": id, "state": "absent" }));
                }
                Ok(Exit::Done)
            }
            job => cancel(&job?, json),
        },
        Job::Resume { id, json } => {
            let job = find(&jobs, id.as_deref(), json)?;
            let mut progress = progress::Progress::new(json);
            let status = launch(jobs)?.resume(&job, &mut |status| progress.show(status));
            progress.end(status, json)
        }
        Job::SparkAttempt => spark::serve_attempt(),
        Job::Try { id, task } => {
            let job = find(&jobs, Some(&id), false)?;
            job.try_task(&task).map_err(failure)?;
            Ok(Exit::Done)
        }
        Job::Stop(_) | Job::Worker(_) | Job::Workers { .. } | Job::ClusterStep => {
            unreachable!("`run` handles these")
        }
    }
}

fn start(spec: Spec, json: bool) -> Result<Exit> {
    let mut progress = progress::Progress::of(&spec, json);
    let prints_status = json && !spec.json_results;
    let ended = stdin::with_copy(spec, |spec| {
        let status = launch(Jobs::default())?.run(spec, &mut |status| progress.show(status));
        progress.end(status, prints_status)
    });
    ended.map_err(|failure| failure.in_json(json))
}

/// The job of this number, or the latest.
fn find(jobs: &Jobs, id: Option<&str>, json: bool) -> Result<synod_mapreduce_runner::Job> {
    jobs.find(id).map_err(|error| match error.kind {
        Kind::Usage => Failure::new(Exit::No, error).in_json(json),
        _ => failure(error).in_json(json),
    })
}

fn cancel(job: &synod_mapreduce_runner::Job, json: bool) -> Result<Exit> {
    let ran = job.cancel().map_err(|error| failure(error).in_json(json))?;
    if json {
        let state = if ran { "cancelling" } else { "cancelled" };
        print_json(&serde_json::json!({ "id": job.id, "state": state }));
    } else {
        outln!("job {} {}", job.id, if ran { "is being cancelled" } else { "is cancelled" });
    }
    Ok(Exit::Done)
}

fn launch(jobs: Jobs) -> Result<Launch> {
    let program = std::env::current_exe();
    let program = program.map_err(|error| Failure::new(Exit::Fatal, error))?;
    let mut worker = vec![program.to_string_lossy().into_owned()];
    worker.extend(WORKER_ARGUMENTS.map(str::to_owned));
    Ok(Launch { jobs, worker })
}

fn failure(error: synod_mapreduce_runner::JobError) -> Failure {
    let exit = match error.kind {
        Kind::Usage => Exit::Usage,
        Kind::Failed | Kind::Cancelled => Exit::NotDone,
        Kind::System => Exit::Fatal,
    };
    Failure::new(exit, error)
}

/// Prints a status as JSON.
fn print_status(status: &synod_mapreduce_runner::Status) {
    print_json(&serde_json::to_value(status).expect("a status is plain data"));
}
