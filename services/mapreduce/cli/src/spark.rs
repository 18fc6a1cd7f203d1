//! `--run-on spark://HOST:PORT`: finds Spark, and collects what its executors need to reach synod's
//! file system.

use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, io};

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::{interrupt, note};
use synod_mapreduce_runner::spark::{Spark, Watcher};
use synod_mapreduce_runner::store::split_remote;
use synod_mapreduce_runner::{Jobs, Spec, Status};

use super::progress::Progress;
use super::{Job, stdin};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CREDENTIALS: [&str; 3] = ["SYNOD_USER", "SYNOD_PASSWORD", "SYNOD_TOKEN"];

/// Runs a command of `synod job`. A job on Spark has its folder on this machine, like a local one.
pub(super) fn run(master: &str, job: Job) -> Result<Exit> {
    let (spec, json) = match job {
        Job::Run(args) => args.spec()?,
        Job::BuiltIn(job) => job.spec()?,
        Job::Resume { json, .. } => {
            let what = "Spark keeps no finished tasks; start the job again; nothing was changed";
            return Err(Failure::usage(what).in_json(json));
        }
        job => return super::run_locally(job),
    };
    let submitted = connect(master, &spec).and_then(|spark| {
        let (mut progress, prints_status) = (Progress::of(&spec, json), json && !spec.json_results);
        stdin::with_copy(spec, |spec| {
            interrupt::listen()?;
            let status = spark.run(&Jobs::default(), spec, &mut progress);
            progress.end(status, prints_status)
        })
    });
    submitted.map_err(|failure| failure.in_json(json))
}

/// Checks that Spark is installed and that its master listens.
fn connect(master: &str, spec: &Spec) -> Result<Spark> {
    let program = env::current_exe().map_err(|error| Failure::new(Exit::Fatal, error))?;
    let mut spark = Spark::new(master.to_owned(), find_submit()?, program);
    // Spark itself would try for a minute.
    reach(master).map_err(|error| {
        let what = format!("cannot reach Spark's master {master}: {error}; nothing was changed");
        Failure::new(Exit::Unreachable, what)
    })?;
    grant_access(&mut spark, spec)?;
    Ok(spark)
}

pub(super) fn serve_attempt() -> Result<Exit> {
    synod_mapreduce_runner::spark::serve_attempt()
        .map_err(|error| Failure::new(Exit::Fatal, error))?;
    Ok(Exit::Done)
}

impl Watcher for Progress {
    fn show(&mut self, status: &Status) {
        Self::show(self, status);
    }

    fn lacks_executors(&mut self) {
        note!(
            "waiting: Spark has no worker with a free core and enough memory; Ctrl-C cancels the job"
        );
    }

    fn wants_stop(&mut self) -> bool {
        interrupt::is_stop_requested()
    }
}

fn find_submit() -> Result<PathBuf> {
    let home = env::var_os("SPARK_HOME").map(|home| Path::new(&home).join("bin"));
    let path = env::var_os("PATH").unwrap_or_default();
    let mut programs =
        home.into_iter().chain(env::split_paths(&path)).map(|folder| folder.join("spark-submit"));
    programs.find(|program| program.is_file()).ok_or_else(|| {
        Failure::usage(
            "there is no spark-submit in SPARK_HOME/bin or in PATH; `pip install pyspark` with the \
             cluster's version installs it; nothing was changed",
        )
    })
}

/// Connects to one of the masters in a URL.
fn reach(master: &str) -> io::Result<()> {
    let mut result = Err(io::Error::other("the name has no address"));
    for name in master.trim_start_matches("spark://").split(',') {
        for address in name.to_socket_addrs().into_iter().flatten() {
            result =
                result.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).map(drop));
        }
    }
    result
}

/// Gives the attempts this command's addresses and credentials, if the job uses the file system.
fn grant_access(spark: &mut Spark, spec: &Spec) -> Result<()> {
    let inputs = spec.inputs.iter().map(Path::new);
    let paths = inputs.chain(spec.input_paths.iter().chain(&spec.output).map(PathBuf::as_path));
    let mut hosts: Vec<_> =
        paths.filter_map(|path| split_remote(path)?.0.strip_prefix("synod://")).collect();
    hosts.sort_unstable();
    hosts.dedup();
    if hosts.is_empty() {
        return Ok(());
    }
    for hosts in hosts {
        // This also installs the certificates of the cluster's file.
        let addresses = synod_cli::target::addresses_in_url(hosts)?;
        if hosts.is_empty() {
            spark.variables.push(("SYNOD_CLUSTER".into(), addresses.join(",")));
        }
    }
    let credentials =
        CREDENTIALS.iter().filter_map(|name| Some(((*name).into(), env::var(name).ok()?)));
    spark.variables.extend(credentials);
    let files = synod_tls::Connector::current().environment();
    spark.files.extend(files.into_iter().map(|(name, path)| (name.into(), path)));
    Ok(())
}
