//! `drain` and `undrain`.

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_tasks_client::api::{AgentMode, Drain, DrainProgress};

use crate::apps::pause;
use crate::args::Follow;
use crate::master::Master;
use crate::progress::{Progress, interrupted};
use crate::show::{print_json, text};

pub(crate) async fn drain(
    master: &mut Master,
    name: &str,
    follow: Follow,
    json: bool,
) -> Result<Exit> {
    let mut agent: DrainProgress = master.post("drain", &Drain { agent: name.into() }).await?;
    let mut progress = Progress::new(follow, json);
    while agent.mode == AgentMode::Draining && !follow.detach {
        progress.report(&describe(&agent), ())?;
        pause(progress.begin).await;
        agent = master.about("drain", &agent.id).await.map_err(interrupted)?;
    }
    if matches!(agent.mode, AgentMode::Active | AgentMode::Deactivated) {
        let what = format!("the drain of {name} was cancelled by another command");
        return Err(Failure::new(Exit::NotDone, what));
    }
    Ok(print(&agent, json))
}

pub(crate) async fn undrain(master: &mut Master, name: &str, json: bool) -> Result<Exit> {
    Ok(print(&master.post("undrain", &Drain { agent: name.into() }).await?, json))
}

fn describe(agent: &DrainProgress) -> String {
    let (name, mode) = (text(&agent.name), agent.mode);
    let progress = text(agent.progress.as_deref().unwrap_or_default());
    format!("{name} is {mode}{}{progress}", if progress.is_empty() { "" } else { ": " })
}

fn print(agent: &DrainProgress, json: bool) -> Exit {
    if json {
        print_json(agent);
    } else {
        outln!("{}", describe(agent));
    }
    Exit::Done
}
