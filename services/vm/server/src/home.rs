//! The directory of one virtual machine on a host that runs its relay or a replica.
//!
//! | file | contents |
//! |---|---|
//! | `lock` | held by the relay while it runs |
//! | `replicas.lock` | held, shared, by each replica on this host |
//! | `ticket` | the key, and the address of the first relay |
//! | `members` | the ticket with the addresses that were seen last, until the machine has ended |
//! | `relay` | the settings of the last relay on this host |
//! | `member` | the settings for a relay on a host that has only had replicas |
//! | `unstarted`, `ended` | present before the guest has state, and after it has ended on another host |
//! | `stopped` | present while a stopped guest's state is kept for a restart |
//! | `reserve` | disk space for `outcome` and `stopped` |
//! | `rehearsal-N` | the last write of a replica to the arbiter |
//! | `first-failure.log`, `previous.log` | the logs of earlier guests; `abandoned` has the ids of failed ones |
//! | `replica-N.log` | the stored log of a replica on this machine; `log` is a link to the primary's |
//! | `machine` | the settings that a restart needs; `written` has the log position of the folders |
//! | `versions` | the size and time of each file in the folders, as the guest has left it |
//! | `output` | the output of a detached guest |
//! | `outcome` | the guest's exit code or trap |

mod earlier;
mod members;
mod state;

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_io::file::{PRIVATE_MODE, Replacement};
use synod_io::random;
use synod_vm_core::Outcome;

use crate::arbiter::Route;
use crate::error::cannot;
use crate::{Error, Result, Ticket};

const MAX_NAME_BYTES: usize = 64;

/// The file that is there from the start of a guest with folders until they are written back.
const UNSAVED: &str = "unsaved";

/// The directory of a virtual machine that runs or ran on this host.
#[derive(Clone, Debug)]
pub struct Home {
    pub name: String,
    pub dir: PathBuf,
}

/// Creates and returns `synod/vm` in the directory that an XDG variable names, or else in
/// `below_home` under the user's home.
pub(crate) fn xdg(variable: &str, below_home: &str) -> Result<PathBuf> {
    let named = |name| std::env::var_os(name).filter(|dir| !dir.is_empty()).map(PathBuf::from);
    let base = named(variable).or_else(|| Some(named("HOME")?.join(below_home)));
    let base = base.ok_or_else(|| Error::Usage(format!("neither {variable} nor HOME is set")))?;
    let dir = std::path::absolute(base.join("synod/vm")).map_err(cannot("use", &base))?;
    // Logs hold all that clients sent, and the cache holds code that is run.
    create_private_dir(&dir).map_err(cannot("create", &dir))?;
    Ok(dir)
}

/// Creates a directory that only its owner can use, or takes the rights of others from an existing one.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let mode = fs::metadata(dir)?.permissions().mode();
    if mode & 0o077 != 0 {
        fs::set_permissions(dir, fs::Permissions::from_mode(mode & !0o077))?;
    }
    Ok(())
}

fn joined_prefix(key: u128) -> String {
    format!("joined-{:08x}-", Ticket { key, addresses: Vec::new() }.digest())
}

fn logs_in(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let is_log = |name: &str| name.starts_with(prefix) && name.ends_with(".log");
    let logs = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_log));
    logs.map(|entry| entry.path()).collect()
}

impl Home {
    /// The directory that holds all homes.
    pub fn base() -> Result<PathBuf> {
        xdg("XDG_STATE_HOME", ".local/state")
    }

    /// A new path for the stored log of `join`, with a name by which a restart finds it.
    pub fn joined_log_for(ticket: &Ticket) -> Result<PathBuf> {
        let name = format!("{}{:08x}.log", joined_prefix(ticket.key), random::u64() as u32);
        Ok(Self::base()?.join(name))
    }

    /// The logs that `join` has stored on this host for the machine with this key.
    pub(crate) fn joined_logs(&self, key: u128) -> Vec<PathBuf> {
        self.dir.parent().map_or_else(Vec::new, |base| logs_in(base, &joined_prefix(key)))
    }

    /// The logs of a machine that runs on one host.
    pub(crate) fn replica_logs(&self) -> Vec<PathBuf> {
        logs_in(&self.dir, "replica-")
    }

    /// The home with this name, whether or not it exists.
    pub fn named(name: &str) -> Result<Self> {
        let is_plain = |letter: char| letter.is_alphanumeric() || "._-".contains(letter);
        let is_valid = name.starts_with(char::is_alphanumeric) && name.chars().all(is_plain);
        if !is_valid || name.len() > MAX_NAME_BYTES {
            return Err(Error::Usage(format!(
                "{name:?} is not a valid name: a name has at most {MAX_NAME_BYTES} letters, digits and ._-, and begins with a \
                 letter or digit"
            )));
        }
        Ok(Self { name: name.to_owned(), dir: Self::base()?.join(name) })
    }

    /// All existing homes, sorted by name.
    pub fn all() -> Result<Vec<Self>> {
        let base = Self::base()?;
        let entries = fs::read_dir(&base).map_err(cannot("read", &base))?.flatten();
        let homes = entries.filter_map(|entry| Self::named(entry.file_name().to_str()?).ok());
        let mut homes: Vec<_> = homes.filter(Self::exists).collect();
        homes.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(homes)
    }

    /// Whether the machine runs or has run.
    pub fn exists(&self) -> bool {
        self.dir.join("lock").exists()
    }

    /// Whether the machine has a relay or a replica on this host.
    pub fn is_running(&self) -> bool {
        self.has_relay() || self.has_replicas() && self.members().is_some()
    }

    /// Whether a relay of the machine runs on this host.
    pub fn has_relay(&self) -> bool {
        File::open(self.dir.join("lock")).is_ok_and(|lock| lock.try_lock_shared().is_err())
    }

    /// Locks the home for a relay. `None` if it has one.
    pub fn lock(&self) -> Result<Option<File>> {
        let failed = cannot("use", &self.dir);
        create_private_dir(&self.dir).map_err(&failed)?;
        let lock = File::create(self.dir.join("lock")).map_err(&failed)?;
        // Retry, because `has_relay` holds the lock briefly.
        let is_taken = (0..5).any(|_| {
            lock.try_lock().map_err(|_| std::thread::sleep(Duration::from_millis(5))).is_ok()
        });
        Ok(is_taken.then_some(lock))
    }

    /// Locks the home. `None` if a process of the machine runs on this host.
    pub fn lock_if_idle(&self) -> Result<Option<File>> {
        let is_free = !(self.has_replicas() && self.members().is_some());
        Ok(self.lock()?.filter(|_| is_free))
    }

    fn require_idle(&self) -> Result<File> {
        self.lock_if_idle()?.ok_or_else(|| Error::Refused(format!("{} is running", self.name)))
    }

    /// Locks the home for a new run, and removes the last run's files, except for the log of a guest
    /// that has not succeeded. `None` if the machine is running on this host.
    pub fn take(&self) -> Result<Option<File>> {
        let Some(lock) = self.lock_if_idle()? else { return Ok(None) };
        self.remove_route();
        self.clear(&[]).map(|()| Some(lock))
    }

    /// Removes the directory of a machine that has ended.
    pub fn remove(&self) -> Result<()> {
        let _lock = self.require_idle()?;
        self.remove_route();
        fs::remove_dir_all(&self.dir).map_err(cannot("remove", &self.dir))
    }

    /// Like [`remove`](Self::remove), and also removes the logs that `join` and `up` have stored.
    pub fn remove_with_logs(&self) -> Result<()> {
        let logs = self.ticket().map(|ticket| self.joined_logs(ticket.key));
        self.remove()?;
        logs.into_iter().flatten().for_each(|log| crate::log::remove_if_unused(&log));
        Ok(())
    }

    pub(crate) fn remove_route(&self) {
        if let Some((base, ticket)) = self.dir.parent().zip(self.ticket()) {
            Route::in_dir(base, ticket.key).remove();
        }
    }

    /// The path of the stored log of the last primary on this host.
    pub fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// The path of a detached guest's output.
    pub fn output(&self) -> PathBuf {
        self.dir.join("output")
    }

    pub fn outcome(&self) -> Option<Outcome> {
        synod_codec::decode(&fs::read(self.dir.join("outcome")).ok()?).ok()
    }

    /// Whether the machine ended without writing its folders back, so that only its log has the
    /// guest's changes.
    pub fn is_unsaved(&self) -> bool {
        !self.is_running() && self.dir.join(UNSAVED).exists()
    }

    pub(crate) fn set_unsaved(&self, is_unsaved: bool) -> Result<()> {
        if is_unsaved {
            return self.write(UNSAVED, b"");
        }
        self.remove_file(UNSAVED)
    }

    fn remove_file(&self, name: &str) -> Result<()> {
        let path = self.dir.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(cannot("remove", &path)),
        }
    }

    pub(crate) fn ticket(&self) -> Option<Ticket> {
        fs::read_to_string(self.dir.join("ticket")).ok()?.parse().ok()
    }

    pub(crate) fn write(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let path = self.dir.join(name);
        // Several processes of a host may write the same file at once.
        let written = Replacement::create_unique(&path, PRIVATE_MODE).and_then(|mut file| {
            file.write_all(bytes)?;
            file.commit()
        });
        written.map(drop).map_err(cannot("write", &path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_is_private_whether_it_is_new_or_was_open_to_others() {
        let base = tempfile::tempdir().unwrap();
        let home = Home { name: "guest".into(), dir: base.path().join("guest") };
        for _ in 0..2 {
            home.take().unwrap().unwrap();
            assert_eq!(fs::metadata(&home.dir).unwrap().permissions().mode() & 0o777, 0o700);
            fs::set_permissions(&home.dir, fs::Permissions::from_mode(0o755)).unwrap();
        }
    }
}
