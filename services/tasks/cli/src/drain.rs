//! `drain` and `undrain`.

use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::print_json;

use crate::apps::pause;
use crate::args::Follow;
use crate::master::Master;
use crate::progress::{Progress, interrupted};
use crate::show::text;

pub(crate) async fn drain(
    master: &mut Master,
    name: &str,
    follow: Follow,
    json: bool,
) -> Result<Exit> {
    let mut agent = master.post("drain", &json!({ "agent": name })).await?;
    let mut progress = Progress::new(follow, json);
    while agent["mode"] == "draining" && !follow.detach {
        progress.report(&describe(&agent), ())?;
        pause(progress.begin).await;
        agent = master.about("drain", &text(&agent["id"])).await.map_err(interrupted)?;
    }
    if agent["mode"] == "active" || agent["mode"] == "deactivated" {
        let what = format!("the drain of {name} was cancelled by another command");
        return Err(Failure::new(Exit::NotDone, what));
    }
    Ok(print(&agent, json))
}

pub(crate) async fn undrain(master: &mut Master, name: &str, json: bool) -> Result<Exit> {
    Ok(print(&master.post("undrain", &json!({ "agent": name })).await?, json))
}

fn describe(agent: &Value) -> String {
    let [name, mode, progress] = ["name", "mode", "progress"].map(|field| text(&agent[field]));
    format!("{name} is {mode}{}{progress}", if progress.is_empty() { "" } else { ": " })
}

fn print(agent: &Value, json: bool) -> Exit {
    match json {
        true => print_json(agent),
        false => outln!("{}", describe(agent)),
    }
    Exit::Done
}
