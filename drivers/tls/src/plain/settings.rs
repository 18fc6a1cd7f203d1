//! The settings of [`PlainAccess`](super::PlainAccess), and their environment variables.

use std::env;
use std::process::Command;

use synod_error::{ErrorMessage, bail, message};

const INSECURE: &str = "SYNOD_INSECURE";
const LOCAL_USERS: &str = "SYNOD_LOCAL_USERS";
const TRUSTED_HOSTS: &str = "SYNOD_TRUSTED_HOSTS";

/// The callers that are served without TLS, besides the process's own user and root.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PlainSettings {
    /// Whether everyone is served, except where a service demands a login.
    pub insecure: bool,
    /// Further users of this machine, by name or uid.
    pub local_users: Vec<String>,
    /// Further machines that count as those of members: names, addresses, or networks such as
    /// `10.0.0.0/24`.
    pub trusted_hosts: Vec<String>,
}

impl PlainSettings {
    /// Reads `SYNOD_INSECURE`, `SYNOD_LOCAL_USERS` and `SYNOD_TRUSTED_HOSTS`.
    /// Fails if `SYNOD_INSECURE` is neither true nor false.
    pub fn from_environment() -> Result<Self, ErrorMessage> {
        let text = |name| env::var_os(name).unwrap_or_default().to_string_lossy().into_owned();
        let list = |name| {
            let text = text(name);
            text.split([',', ' ']).filter(|item| !item.is_empty()).map(str::to_owned).collect()
        };
        let insecure = match text(INSECURE).trim().to_ascii_lowercase().as_str() {
            "true" | "1" => true,
            "false" | "0" | "" => false,
            other => bail!("{INSECURE} is {other:?}, and must be true or false"),
        };
        Ok(Self { insecure, local_users: list(LOCAL_USERS), trusted_hosts: list(TRUSTED_HOSTS) })
    }

    /// The variables that give a child process these settings.
    pub fn environment(&self) -> [(&'static str, String); 3] {
        [
            (INSECURE, self.insecure.to_string()),
            (LOCAL_USERS, self.local_users.join(",")),
            (TRUSTED_HOSTS, self.trusted_hosts.join(",")),
        ]
    }

    /// The callers of both settings.
    pub fn and(mut self, other: Self) -> Self {
        self.insecure |= other.insecure;
        self.local_users.extend(other.local_users);
        self.trusted_hosts.extend(other.trusted_hosts);
        self
    }

    pub(super) fn uids(&self) -> Result<Vec<u32>, ErrorMessage> {
        self.local_users.iter().map(|user| user.parse().or_else(|_| look_up(user))).collect()
    }
}

/// `id` also knows the users of a directory service, which a static program cannot load.
fn look_up(user: &str) -> Result<u32, ErrorMessage> {
    let output = Command::new("id").args(["-u", "--", user]).output();
    let output =
        output.map_err(|error| message!("cannot look up {user:?}: {error}; give a uid"))?;
    let uid = String::from_utf8_lossy(&output.stdout).trim().parse();
    uid.map_err(|_| message!("local_users names {user:?}, and this machine has no such user"))
}

#[cfg(all(test, unix))]
#[test]
fn local_users_are_names_or_uids() {
    let uids = |users: [&str; 2]| {
        PlainSettings { local_users: users.map(Into::into).into(), ..Default::default() }.uids()
    };
    assert_eq!(uids(["root", "5555"]).unwrap(), [0, 5555]);
    assert!(uids(["root", "no-such-user"]).unwrap_err().to_string().contains("no-such-user"));
}
