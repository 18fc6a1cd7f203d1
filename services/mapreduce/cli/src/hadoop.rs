//! Hadoop's command line: the flags of Hadoop Streaming, and the commands `hadoop`, `mapred` and `hdfs`.
//!
//! `translate` turns every streaming job into `synod job run`, whose extra flags are in `flags`.
//! `report` prints a job's progress as Hadoop does. `fs` is `hadoop fs`, and `paths` resolves the
//! names of files.

mod flags;
mod fs;
mod paths;
pub(crate) mod report;
mod translate;

use std::os::unix::fs::symlink;
use std::path::Path;

use clap::Args;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::{note, outln};

pub(crate) use flags::HadoopArgs;
pub(crate) use translate::translated;

/// The release of Hadoop whose behaviour the commands follow.
const VERSION: &str = "3.3.4";
/// The names of links under which this program takes Hadoop's command line.
const PROGRAMS: [&str; 3] = ["hadoop", "mapred", "hdfs"];

const HELP: &str = "\
Commands:
  jar hadoop-streaming.jar FLAGS   Run a Hadoop Streaming job. The jar is not read
  streaming FLAGS                  The same
  fs -SUBCOMMAND, dfs -SUBCOMMAND  Work with files; `fs -help` lists the subcommands
  version                          Print the version of Hadoop that is imitated
  home FOLDER                      Create a HADOOP_HOME with the links hadoop, mapred and hdfs

Flags of a job:
  -input -output -mapper -combiner -reducer -numReduceTasks -partitioner -inputformat
  -outputformat -inputreader -lazyOutput -cmdenv -file -files -archives -D -conf -fs -verbose,
  and --run-on, --workers and the other flags of `synod job run`

Paths that start with hdfs:// are in synod's file system, whatever host they name. So are paths
without a scheme, if SYNOD_CLUSTER is set or fs.defaultFS starts with hdfs://.";

/// The arguments of `synod job hadoop`.
#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct HadoopCommand {
    /// The words that follow `hadoop`, `mapred` or `hdfs`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

/// Runs a command other than a streaming job, which [`translated`] has turned into `job run`.
pub(crate) fn run(command: &HadoopCommand) -> Result<Exit> {
    let words: Vec<_> = command.words.iter().map(String::as_str).collect();
    match words[..] {
        ["fs" | "dfs", ref rest @ ..] => return fs::run(rest),
        ["version"] => {
            outln!("Hadoop {VERSION}");
            outln!(
                "This is synod {}, which takes Hadoop's command line",
                env!("CARGO_PKG_VERSION")
            );
        }
        ["home", folder] => {
            let failed =
                |error| Failure::new(Exit::NotDone, format!("cannot create {folder}: {error}"));
            create_home(Path::new(folder)).map_err(failed)?;
            note!("set HADOOP_HOME to {folder}, and add {folder}/bin to PATH");
            note!("paths without hdfs:// are on this machine, unless SYNOD_CLUSTER is set");
        }
        []
        | ["help" | "-help" | "--help" | "-h"]
        | ["jar" | "streaming", .., "-help" | "-info"] => {
            outln!("{HELP}");
        }
        ["jar", jar, ..] => {
            return Err(refusal(&format!(
                "{jar} is not Hadoop's streaming jar, and Java programs are not supported"
            )));
        }
        _ => {
            return Err(refusal(&format!(
                "Hadoop's command `{}` is not supported",
                words.join(" ")
            )));
        }
    }
    Ok(Exit::Done)
}

/// Creates the files that scripts and mrjob look for in an installation of Hadoop.
fn create_home(home: &Path) -> std::io::Result<()> {
    let (bin, lib) = (home.join("bin"), home.join("share/hadoop/tools/lib"));
    let program = std::env::current_exe()?;
    std::fs::create_dir_all(&bin)?;
    for link in PROGRAMS.map(|name| bin.join(name)) {
        if link.read_link().ok().as_ref() != Some(&program) {
            symlink(&program, link)?;
        }
    }
    std::fs::create_dir_all(&lib)?;
    let jar = lib.join(format!("hadoop-streaming-{VERSION}.jar"));
    std::fs::File::options().create(true).append(true).open(jar).map(drop)
}

fn refusal(why: &str) -> Failure {
    Failure::usage(format!("{why}; nothing was changed"))
}
