//! The declaration of `synod job`.

use clap::Subcommand;
use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_service::commands::{Commands, Heading, Run};

pub static COMMANDS: Commands = Commands {
notes: &[(
"job",
"Jobs are kept below SYNOD_JOBS, by default synod/jobs in $XDG_STATE_HOME or ~/.local/state.
Intermediate data is in a hidden folder beside the output.",
)],
intercept: crate::serve_if_worker,
translate: |args| crate::hadoop::translated(args.into_iter()),
..Commands::of::<Command>(&[Heading::Use.at(70, "job")])
};

#[derive(Subcommand, Debug)]
enum Command {
    /// Run a MapReduce job over files of any size, on this machine or on a cluster
    #[command(visible_alias = "jobs")]
    Job {
        #[command(flatten)]
        what: crate::JobArgs,
    },
}

impl Run for Command {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        let Self::Job { what } = *self;
        crate::run(what)
    }
}
