//! `synod tasks`: the commands of the cluster manager.
//!
//! `args` defines the arguments, and `definition` and `app_file` describe an app. `master` sends
//! requests. `apply` and `one_off` start apps from files. `apps`, `logs`, `rollout`, `drain` and `watch` follow the cluster, and `show` and `describe` print. The entry
//! points of an agent's processes are here too.

mod app_file;
mod apply;
mod apps;
mod args;
mod declaration;
mod definition;
mod describe;
mod drain;
mod exec;
mod files;
#[cfg(feature = "kit")]
pub mod kit;
mod logs;
mod master;
mod one_off;
mod progress;
mod rollout;
mod show;
mod watch;

use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::output::start_logging;
use synod_cli::target::Target;
use synod_cli::{LogFormat, block_on, hosting, note};
use synod_io::process::die_with_parent;
use synod_tasks_agent::{Accounts, Config, Ending, Failures, Placement, Supervisor};
use synod_tasks_client::api::{Delete, Done};
use synod_tls::Connector;

use args::{Command, Run, TasksArgs};
pub use declaration::COMMANDS;
use master::Master;

fn run(args: TasksArgs, log_format: LogFormat) -> Result<Exit> {
    let json = args.json;
    let cluster = args.cluster.clone();
    let explain = |failure| hosting::explain(failure, "tasks", cluster.as_deref());
    block_on(dispatch(args, log_format)).map_err(|failure| explain(failure).in_json(json))
}

/// Runs the first process of a container. Every task starts here, so this is called before the
/// command line is parsed.
fn execute() -> ExitCode {
    synod_cli::oom::yield_to_parent();
    let done = block_on(async {
        synod_tasks_agent::execute().await.map_err(|error| Failure::new(Exit::Fatal, error))
    });
    done.inspect_err(Failure::report).map_or_else(|failure| failure.exit, |()| Exit::Done).into()
}

async fn dispatch(
    TasksArgs { cluster, timeout_ms, json, command }: TasksArgs,
    log_format: LogFormat,
) -> Result<Exit> {
    let addresses = || Target::named(cluster.clone())?.http_addresses();
    let master = || addresses().map(|nodes| Master::new(nodes, timeout_ms));
    match command {
        Command::Run(run) => match &run.from {
            Some(path) => {
                let file = one_off::read(path)?;
                one_off::run(&mut master()?, file, *run, json).await
            }
            None => run_app(master()?, *run, json).await,
        },
        Command::Apply(args) => {
            let files = apply::read(&args)?;
            apply::in_order(&mut master()?, &files, &args, json).await
        }
        Command::Rollback { name, to, follow } => {
            rollout::rollback(&mut master()?, &name, to, follow, json).await
        }
        Command::Resume { follow } => rollout::resume(&mut master()?, follow, json).await,
        Command::Restart { name, abandon_volumes, follow } => {
            rollout::restart(&mut master()?, &name, abandon_volumes, follow, json).await
        }
        Command::Show { name } => describe::describe(&mut master()?, &name, json).await,
        Command::Exec { .. } if json => {
            Err(Failure::usage("exec passes a program's output on, and has no --json"))
        }
        Command::Exec { name, stdin, command } => {
            // A terminal is read only on request, so that the command takes no input that is meant for the shell.
            exec::exec(&mut master()?, &name, command, stdin || !std::io::stdin().is_terminal())
                .await
        }
        Command::Delete { name, absent } => {
            absent.apply(delete(master()?, &name, json).await, json)
        }
        Command::Drain { agent, follow } => {
            drain::drain(&mut master()?, &agent, follow, json).await
        }
        Command::Undrain { agent } => drain::undrain(&mut master()?, &agent, json).await,
        Command::Stop { name, absent } => {
            absent.apply(scale(master()?, &name, 0, json).await, json)
        }
        Command::Scale { name, instances } => scale(master()?, &name, instances, json).await,
        Command::Logs(args) => logs::logs(&mut master()?, args, json).await,
        Command::Ps { name, all } => {
            Ok(show::ps(&master()?.overview(name.as_deref()).await?, all, json))
        }
        Command::Address { name, watch: true } => watch::watch(&mut master()?, &name, json).await,
        Command::Address { name, watch: false } => {
            Ok(show::lines(&master()?.about::<Vec<_>>("addresses", &name).await?, "address", json))
        }
        Command::Explain { name } => {
            Ok(show::lines(&master()?.explain(&name).await?, "reason", json))
        }
        Command::Status { name: Some(name) } => show::status(&mut master()?, &name, json).await,
        Command::Status { name: None } => Ok(show::cluster(&master()?.overview(None).await?, json)),
        Command::Agents => Ok(show::agents(&master()?.overview(None).await?, json)),
        Command::Agent { dir, for_user: Some(default), users, .. } => {
            run_unit(&dir, Accounts { default, others: users }, log_format).await
        }
        Command::Agent { dir, advertise, access, .. } => {
            let access = access.install()?;
            let masters = addresses()?;
            if Connector::current().tls().is_none() {
                access.check_cluster(&masters).map_err(synod_cli::access::refused)?;
            }
            supervise(Placement { host: advertise, ..Placement::new(dir, masters) }, log_format)
                .await
        }
        Command::AgentProcess { parent, placement } => serve(parent, &placement, log_format).await,
    }
}

async fn run_app(mut master: Master, run: Run, json: bool) -> Result<Exit> {
    let name = run.name.clone().unwrap_or_else(|| run.default_name());
    if run.name.is_none() && !json {
        note!("the app is called {name}");
    }
    let (waits, passes_code) = (run.waits(), run.exit_code);
    let (app, program) = run.into_app();
    app.check(&master).await?;
    let uris = files::submit(&master.nodes, master.timeout, &app.files, false).await?;
    let body = app.body(&name, &program, uris);
    master.post::<Done>("run", &body).await?;
    match waits {
        true => apps::wait(&mut master, &name, passes_code, json).await,
        false => apps::settle(&mut master, &name, json).await,
    }
}

async fn delete(mut master: Master, name: &str, json: bool) -> Result<Exit> {
    master.scale(name, 0).await?;
    apps::settle(&mut master, name, json).await?;
    master.post("delete", &Delete { name: name.into() }).await.map(|Done {}| Exit::Done)
}

async fn scale(mut master: Master, name: &str, instances: u32, json: bool) -> Result<Exit> {
    master.scale(name, instances).await?;
    apps::settle(&mut master, name, json).await
}

async fn serve(parent: u32, placement: &str, log_format: LogFormat) -> Result<Exit> {
    die_with_parent(parent).map_err(|error| Failure::new(Exit::Fatal, error))?;
    start_logging(log_format, "info")?;
    let placement = serde_json::from_str(placement).map_err(Failure::usage)?;
    let mut stop = Stop::listen()?;
    let served = synod_tasks_agent::serve(placement, stop.requested()).await;
    const { assert!(Exit::NotDone as i32 == Ending::DUPLICATE_CODE) };
    match served {
        Ok(Ending::Stopped) => Ok(Exit::Done),
        Ok(Ending::Duplicate) => Ok(Exit::NotDone),
        Err(error) => Err(Failure::new(Exit::Data, format!("the agent has stopped: {error}"))),
    }
}

async fn run_unit(dir: &Path, accounts: Accounts, log_format: LogFormat) -> Result<Exit> {
    start_logging(log_format, "info")?;
    let mut stop = Stop::listen()?;
    let served = synod_tasks_agent::serve_unit(dir, accounts, stop.requested()).await;
    served.map(|()| Exit::Done).map_err(|error| {
        Failure::new(Exit::Data, format!("cannot run the agent in {}: {error}", dir.display()))
    })
}

async fn supervise(placement: Placement, log_format: LogFormat) -> Result<Exit> {
    start_logging(log_format, "info")?;
    let mut stop = Stop::listen()?;
    let dir = placement.dir.clone();
    Config::read(&dir).map_err(Failure::usage)?;
    let supervisor = Supervisor::take(placement).await;
    let unusable = |error| {
        Failure::new(Exit::Data, format!("{}: {error}; nothing was changed", dir.display()))
    };
    let shutdown = async {
        stop.requested().await;
        synod_tasks_agent::Stop::Shutdown
    };
    match supervisor.map_err(unusable)?.run(shutdown, None, &Failures::default()).await {
        Ending::Stopped => Ok(Exit::Done),
        Ending::Duplicate => Err(Failure::new(
            Exit::Data,
            format!("{}: {}", dir.display(), Ending::DUPLICATE_MESSAGE),
        )),
    }
}
