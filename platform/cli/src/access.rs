//! The flags of every command that listens, for the callers that it serves without TLS.

use clap::Args;
use synod_tls::{PlainAccess, PlainSettings};

use crate::exit::{Failure, Result};

/// The flags of [`PlainSettings`], other than `trusted_hosts`, which only members have.
#[derive(Args, Clone, Debug, Default)]
pub struct AccessArgs {
    /// Serve everyone without a login, and allow addresses beyond loopback without TLS
    /// [env: SYNOD_INSECURE]
    #[arg(long)]
    #[expect(clippy::doc_markdown, reason = "the text of --help")]
    pub insecure: bool,
    /// Further users of this machine to serve without TLS, by name or uid [env: SYNOD_LOCAL_USERS]
    #[arg(long, value_name = "USER,...", value_delimiter = ',')]
    #[expect(clippy::doc_markdown, reason = "the text of --help")]
    pub local_users: Vec<String>,
}

impl AccessArgs {
    /// Adds the flags to the rule of this process, and returns the rule. Call it before listening.
    /// Fails if a user does not exist.
    pub fn install(&self) -> Result<PlainAccess> {
        let Self { insecure, local_users } = self.clone();
        install(PlainSettings { insecure, local_users, trusted_hosts: Vec::new() })
    }
}

/// Adds `settings` to the rule of this process, and returns the rule.
/// Fails if a user does not exist, or a host is malformed.
pub fn install(settings: PlainSettings) -> Result<PlainAccess> {
    let settings = PlainAccess::current().settings().clone().and(settings);
    let access = PlainAccess::new(settings).map_err(refused)?;
    access.clone().install();
    Ok(access)
}

/// Refuses faulty variables, which the rule would otherwise leave out.
pub fn check_environment() -> Result<()> {
    PlainSettings::from_environment().and_then(PlainAccess::new).map_err(refused)?.install();
    Ok(())
}

/// The failure of a command for an error of [`PlainAccess`].
pub fn refused(why: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{why}; nothing was changed"))
}
