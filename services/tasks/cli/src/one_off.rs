//! `run --from`: runs a command once, with the files, variables and rights of an app's definition.

use std::path::Path;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_io::random;
use synod_tasks_client::api::Done;
use synod_tasks_client::app_task::APP_LABEL;

use crate::app_file::AppFile;
use crate::args::Run;
use crate::definition::{Definition, Program};
use crate::master::Master;
use crate::{apps, files};

/// Reads an app's file, without the settings that make it a service or a periodic job.
pub(crate) fn read(path: &Path) -> Result<AppFile> {
    let file = AppFile::read(path)?;
    if file.definition.volume.is_some() {
        // With an empty folder in its place, a migration would succeed and change nothing.
        return Err(Failure::usage(format!(
            "{}: a one-off command cannot have the app's volume; `synod tasks exec {} -- COMMAND` \
             runs beside it",
            path.display(),
            file.name
        )));
    }
    let definition = Definition {
        instances: 1,
        restart: Some("never".into()),
        replace_after: None,
        schedule: None,
        time_zone: None,
        time_limit: None,
        // The program may read $PORT whatever its command is.
        ports: file.definition.port_count(),
        port: None,
        proxy_protocol: false,
        stop_signal: None,
        health_command: None,
        health_http: None,
        health_tcp: false,
        health_failures: None,
        health_successes: None,
        health_timeout: None,
        ..file.definition
    };
    Ok(AppFile { definition, ..file })
}

/// Runs the command as an app of its own, prints its output, and exits with its code.
pub(crate) async fn run(master: &mut Master, file: AppFile, run: Run, json: bool) -> Result<Exit> {
    let AppFile { name: app, definition, .. } = file;
    // The name begins with the app's, so that the same prefix covers both.
    let name = run.name.unwrap_or_else(|| format!("{app:.50}-run-{:08x}", random::u64() as u32));
    definition.check(master).await?;
    let uris = files::submit(&master.nodes, master.timeout, &definition.files, false).await?;
    let mut body = definition.body(&name, &Program::Arguments(run.command), uris);
    body.task["labels"] = json!({ "labels": [{ "key": APP_LABEL, "value": app }] });
    master.post::<Done>("run", &body).await?;
    if !json {
        note!("the command runs as {name}");
    }
    apps::wait(master, &name, true, json).await
}
