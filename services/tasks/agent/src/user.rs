//! Running tasks as another user than the agent's.

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use rustix::process::{Gid, Uid, chdir, geteuid};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_error::{ErrorMessage, message};
use synod_sandbox::system;
use synod_tasks_core::own_user::{self, FRAMEWORK_UIDS};

/// The user names that were requested for a container. An empty name means the agent's user.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UserNames {
    /// The user of commands that name none: the executor's, or else the framework's.
    pub(crate) default: String,
    /// The user of the container: its first task's, or else the default.
    pub(crate) chosen: String,
}

impl UserNames {
    /// Reads a `FrameworkInfo`, an `ExecutorInfo`, and the first `TaskInfo` of a built-in executor.
    /// `unnamed` stands in if none of them names a user.
    pub(crate) fn read(framework: &Value, executor: &Value, task: &Value, unnamed: &str) -> Self {
        let default = named_in(&executor["command"]).or(named_in(framework)).unwrap_or(unnamed);
        let chosen = named_in(&task["command"]).unwrap_or(default);
        Self { default: default.into(), chosen: chosen.into() }
    }
}

/// The field `user` of an object, unless it is empty.
pub(crate) fn named_in(object: &Value) -> Option<&str> {
    object["user"].as_str().filter(|name| !name.is_empty())
}

/// The name of this process's user. The first call blocks.
pub fn own_user_name() -> &'static str {
    static NAME: OnceLock<String> = OnceLock::new();
    NAME.get_or_init(|| output("id", &["-un"]).unwrap_or_default().trim().to_owned())
}

/// Whether this process may take the uids of apps. A container may lack the right, or map too few uids.
pub(crate) fn can_assume_app_users() -> bool {
    let assume = || User::without_account(FRAMEWORK_UIDS.end - 1).assume_in_thread().is_ok();
    std::thread::spawn(assume).join().expect("the check does not panic")
}

/// An account on the agent's machine, or the user of an app.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    groups: Vec<u32>,
    /// Empty for a user without an account.
    pub(crate) home: PathBuf,
}

impl User {
    /// Looks up a user that the agent can switch to. Returns `None` for the agent's own user.
    /// Blocks while a directory service answers.
    pub(crate) fn find(name: &str) -> Result<Option<Self>, ErrorMessage> {
        Self::find_as(geteuid().as_raw(), name)
    }

    fn find_as(own_uid: u32, name: &str) -> Result<Option<Self>, ErrorMessage> {
        if name.is_empty() || name == "root" && own_uid == 0 {
            return Ok(None);
        }
        let refusal = |why: &str| {
            message!(
                "it cannot run as the user {name:.64}: {why}; name another user or none. With \
                 `switch_user = false` in its tasks.toml, an agent ignores the users of frameworks"
            )
        };
        if let Some(uid) = own_user::uid(name) {
            let user = (own_uid == 0).then(|| Some(Self::without_account(uid)));
            return user.ok_or_else(|| refusal("the agent does not run as root"));
        }
        let passwd = fs::read_to_string("/etc/passwd").unwrap_or_default();
        let local = passwd.lines().find(|line| line.split(':').next() == Some(name));
        let entry = local.map(str::to_owned).or_else(|| output("getent", &["passwd", "--", name]));
        let user = entry.as_deref().and_then(Self::parse);
        let user = user.ok_or_else(|| refusal("the agent's machine has no such user"))?;
        if user.uid == own_uid {
            return Ok(None);
        }
        if own_uid != 0 {
            return Err(refusal("the agent does not run as root"));
        }
        let groups = output("id", &["-G", "--", &user.name])
            .and_then(|text| text.split_whitespace().map(parse_id).collect());
        let groups = groups.ok_or_else(|| refusal("`id -G` cannot list the user's groups"))?;
        Ok(Some(Self { groups, ..user }))
    }

    fn without_account(uid: u32) -> Self {
        Self { name: format!("app-{uid}"), uid, gid: uid, groups: Vec::new(), home: PathBuf::new() }
    }

    pub(crate) fn is_in_group(&self, gid: u32) -> bool {
        self.gid == gid || self.groups.contains(&gid)
    }

    /// Parses a line in the format of `/etc/passwd`.
    fn parse(entry: &str) -> Option<Self> {
        let [name, _, uid, gid, _, home, ..] = entry.split(':').collect::<Vec<_>>()[..] else {
            return None;
        };
        let (uid, gid) = (parse_id(uid)?, parse_id(gid)?);
        Some(Self { name: name.into(), uid, gid, groups: Vec::new(), home: home.into() })
    }

    fn ids(&self) -> (Uid, Gid, Vec<Gid>) {
        let groups = self.groups.iter().copied().map(Gid::from_raw).collect();
        (Uid::from_raw(self.uid), Gid::from_raw(self.gid), groups)
    }

    /// Gives the calling thread this user's access to files. The thread must not be reused.
    pub(crate) fn assume_in_thread(&self) -> io::Result<()> {
        let (uid, gid, groups) = self.ids();
        system::set_ids(uid, gid, &groups, false)
    }

    /// The outermost ancestor of `sandbox` that this user may not pass through.
    pub(crate) fn closed_ancestor(&self, sandbox: &Path) -> io::Result<Option<PathBuf>> {
        let find = || -> io::Result<_> {
            self.assume_in_thread()?;
            let ancestors = sandbox.ancestors().skip(1);
            let closed = ancestors.take_while(|dir| fs::metadata(dir.join(".")).is_err()).last();
            Ok(closed.map(Path::to_owned))
        };
        std::thread::scope(|scope| scope.spawn(find).join().expect("the check does not panic"))
    }

    /// Sets the variables that describe this user.
    pub(crate) fn set_environment(&self, command: &mut Command) {
        command.env("HOME", &self.home).env("USER", &self.name).env("LOGNAME", &self.name);
        // The agent's temporary directory may be private.
        command.env_remove("TMPDIR");
    }

    /// Makes `command` run as this user: in `workdir` if the user may enter it, and otherwise in
    /// `sandbox`. The process sees nothing of the directory `closed` but the path to the agent's folder,
    /// which has the sandbox and the volume.
    #[expect(unsafe_code, reason = "std sets neither supplementary groups nor mounts")]
    pub(crate) fn apply(
        &self,
        command: &mut Command,
        sandbox: &Path,
        closed: Option<&Path>,
        workdir: Option<&Path>,
    ) -> io::Result<()> {
        let c_path = |path: &Path| CString::new(path.as_os_str().as_bytes());
        let is_hidden = |dir: &&Path| closed.is_some_and(|closed| dir.starts_with(closed));
        let chain = sandbox.ancestors().skip(2).take_while(is_hidden).map(c_path);
        let mut chain = chain.collect::<Result<Vec<_>, _>>()?;
        chain.reverse();
        let workdir = workdir.filter(|dir| !is_hidden(dir));
        let (sandbox, workdir) = (c_path(sandbox)?, workdir.map(c_path).transpose()?);
        let (uid, gid, groups) = self.ids();
        let switch = move || {
            if !chain.is_empty() {
                system::mount_passage(&chain)?;
            }
            system::set_ids(uid, gid, &groups, true)?;
            if workdir.as_deref().is_none_or(|dir| chdir(dir).is_err()) {
                chdir(sandbox.as_c_str())?;
            }
            Ok(())
        };
        // SAFETY: between fork and exec this only makes system calls, and neither allocates nor
        // locks.
        unsafe { command.pre_exec(switch) };
        Ok(())
    }
}

/// Parses a user or group id. The largest number means "unchanged" to the kernel.
fn parse_id(text: &str) -> Option<u32> {
    text.parse().ok().filter(|id| *id != u32::MAX)
}

/// The output of a program that has succeeded.
fn output(program: &str, arguments: &[&str]) -> Option<String> {
    // In a sandbox, a relative entry of `PATH` could find a program of the task's user.
    let output = Command::new(program).args(arguments).current_dir("/").output().ok()?;
    String::from_utf8(output.stdout).ok().filter(|_| output.status.success())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_task_overrides_the_executor_which_overrides_the_framework() {
        let command = |user| json!({ "command": { "user": user } });
        for (executor, task, chosen) in [("e", "t", "t"), ("e", "", "e"), ("", "", "f")] {
            let names =
                UserNames::read(&json!({ "user": "f" }), &command(executor), &command(task), "");
            assert_eq!(names.chosen, chosen);
        }
    }

    #[test]
    fn lookups_do_not_run_in_the_working_directory() {
        assert_eq!(output("pwd", &[]).unwrap(), "/\n");
    }

    #[test]
    fn only_root_switches_and_only_to_users_that_exist() {
        assert!(User::find_as(1234, "").unwrap().is_none());
        assert!(User::find_as(0, "root").unwrap().is_none());
        assert!(
            User::find_as(1234, "root").unwrap_err().to_string().contains("does not run as root")
        );
        for name in ["no-such-user", "--help", "root:x", "a\0b", "@app", "@app:0"] {
            assert!(
                User::find_as(0, name).unwrap_err().to_string().contains("has no such user"),
                "{name}"
            );
        }
    }
}
