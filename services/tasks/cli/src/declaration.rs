//! The declaration of `synod tasks`.

use clap::Subcommand;
use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_service::commands::{Commands, Heading, Run};

/// The service's part of the command line.
pub static COMMANDS: Commands = Commands {
notes: &[(
"tasks",
"Exit code 1: a task failed, or a name is unknown; 3: an update was rolled back, or a request was
refused; 4: tasks did not start or end in time, and the cluster keeps trying.",
)],
intercept: || std::env::args_os().skip(1).eq(["tasks", "executor"]).then(crate::execute),
// An agent may run alone in a container.
may_be_init: true,
end_programs: synod_tasks_agent::end_tasks,
..Commands::of::<Command>(&[Heading::Use.at(60, "tasks")])
};

#[derive(Subcommand, Debug)]
enum Command {
    /// Run programs on the machines of a cluster, and keep them running; `synod up tasks` starts it
    #[command(visible_alias = "task")]
    Tasks(crate::TasksArgs),
}

impl Run for Command {
    fn run(self: Box<Self>, log_format: LogFormat) -> Result<Exit> {
        let Self::Tasks(args) = *self;
        crate::run(args, log_format)
    }
}
