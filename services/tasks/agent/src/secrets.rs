//! The secrets and the login of an app's task. The agent gets them from the master at each start, and
//! hands them to the container through a pipe. They are in no journal and in no record.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, chown, fchown};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_error::{ErrorMessage, bail};
use synod_tasks_client::app_task::{AppTask, Login, Secret};
use synod_tls::Connector;
use tokio::time::{sleep, timeout};

use crate::Placement;
use crate::executor::Identity;
use crate::uplink::KnownMasters;
use crate::user::User;

/// The folder in a sandbox with the secrets that are files.
const FOLDER: &str = ".secrets";
/// Time for all secrets of a task. It outlasts an election, and ends before the executor must subscribe.
const TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Linux refuses to start a program with a variable of 128 KiB.
const MAX_VARIABLE_BYTES: usize = 120 << 10;

/// A secret with its value. It has no `Debug`, so that no log line can show it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Revealed {
    secret: Secret,
    pub(crate) value: Vec<u8>,
}

/// A task's secrets and login, which must reach no disk or log.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Confidential {
    pub(crate) secrets: Vec<Revealed>,
    pub(crate) identity: Option<Identity>,
}

/// Gets the secrets and the login of the task with this id. An error is the message for the task.
pub(crate) async fn fetch(
    app: &AppTask,
    task: &str,
    placement: &Placement,
) -> Result<Confidential, ErrorMessage> {
    let mut nodes = KnownMasters::load(placement).masters;
    let mut all = Confidential::default();
    let mut last_error = "no node answers".to_owned();
    let fetch_all = async {
        while let Some(secret) = app.secrets.get(all.secrets.len()) {
            match secret.fetch_for(task, &mut nodes).await {
                Ok(value) => all.secrets.push(Revealed::new(secret, value?.into())?),
                Err(error) => pause(&mut last_error, error).await,
            }
        }
        while let (Some(user), None) = (&app.identity, &all.identity) {
            match Login::fetch_for(task, &mut nodes).await {
                Ok(login) => all.identity = Some(identity(user, login?, placement)?),
                Err(error) => pause(&mut last_error, error).await,
            }
        }
        Ok::<_, ErrorMessage>(())
    };
    let fetched = timeout(TIMEOUT, fetch_all).await;
    fetched.map_err(|_| format!("its secrets cannot be read: {last_error}"))??;
    Ok(all)
}

async fn pause(last_error: &mut String, error: io::Error) {
    *last_error = error.to_string();
    sleep(RETRY_PAUSE).await;
}

fn identity(user: &str, login: Login, placement: &Placement) -> Result<Identity, ErrorMessage> {
    let mut files = Connector::current().environment().into_iter();
    let (_, authorities) = files.find(|(name, _)| *name == "SYNOD_CA").ok_or("it needs TLS")?;
    // The container has another working directory.
    let authorities = std::path::absolute(authorities).map_err(ErrorMessage::new)?;
    Ok(Identity { user: user.into(), login, authorities, placement: placement.clone() })
}

impl Revealed {
    fn new(secret: &Secret, value: Vec<u8>) -> Result<Self, ErrorMessage> {
        if !secret.is_file && (value.contains(&0) || value.len() > MAX_VARIABLE_BYTES) {
            let variable = &secret.variable;
            bail!("the secret {variable} is binary or too long; put it in secret_files");
        }
        Ok(Self { secret: secret.clone(), value })
    }

    /// The environment variable, with the value or the path of its file.
    pub(crate) fn variable(&self, sandbox: &Path) -> (&str, OsString) {
        let Secret { variable, is_file, .. } = &self.secret;
        match is_file {
            true => (variable, sandbox.join(FOLDER).join(variable).into()),
            false => (variable, OsString::from_vec(self.value.clone())),
        }
    }
}

/// Writes the secrets that are files into a sandbox that its `owner` cannot change yet.
pub(crate) fn write_files(
    all: &[Revealed],
    sandbox: &Path,
    owner: Option<&User>,
) -> io::Result<()> {
    let files: Vec<_> = all.iter().filter(|revealed| revealed.secret.is_file).collect();
    if files.is_empty() {
        return Ok(());
    }
    let (uid, gid) = (owner.map(|user| user.uid), owner.map(|user| user.gid));
    let folder = sandbox.join(FOLDER);
    DirBuilder::new().mode(0o700).create(&folder)?;
    for Revealed { secret, value } in files {
        let path = folder.join(&secret.variable);
        let mut file = File::options().write(true).create_new(true).mode(0o400).open(path)?;
        file.write_all(value)?;
        fchown(&file, uid, gid)?;
    }
    chown(folder, uid, gid)
}

/// Removes the files of an ended container, whose sandbox is kept for a day.
pub(crate) fn remove_files(sandbox: &Path) {
    // Most tasks have none. The call follows no link.
    fs::remove_dir_all(sandbox.join(FOLDER)).ok();
}
