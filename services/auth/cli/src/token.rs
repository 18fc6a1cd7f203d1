//! The token with which a machine or a laptop joins: `synod-KIND-PIN-SECRET-CHECKSUM`.
//!
//! The pin is the SHA-256 hash of the authority's certificate. The checksum finds a slip in copying
//! before anything is sent.

use std::fmt;
use std::path::PathBuf;

use clap::Args;
use synod_auth_server::secrets::{digest_of, random};
use synod_cli::exit::{Failure, Result};
use synod_cli::input::read_file_or_stdin;
use synod_rights::Digest;

/// The variable that may hold the token.
pub const VARIABLE: &str = "SYNOD_JOIN_TOKEN";

/// The holder that a token is for. The cluster's record decides, and this only selects the steps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Member,
    Storage,
    Agent,
    User,
}

impl Kind {
    const ALL: [Self; 4] = [Self::Member, Self::Storage, Self::Agent, Self::User];

    pub fn name(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Storage => "storage",
            Self::Agent => "agent",
            Self::User => "user",
        }
    }
}

pub struct Token {
    pub kind: Kind,
    pub pin: String,
    pub secret: String,
}

impl Token {
    pub fn new_secret() -> String {
        hex::encode(random::<16>())
    }

    pub fn pin_of(authority: &str) -> String {
        hex::encode(digest_of(authority))
    }

    pub fn digest(&self) -> Digest {
        digest_of(&self.secret)
    }

    fn parse(text: &str) -> Option<Self> {
        let text = text.trim_start_matches('\u{feff}').trim().to_lowercase();
        let ["synod", kind, pin, secret, _] = text.split('-').collect::<Vec<_>>()[..] else {
            return None;
        };
        let kind = Kind::ALL.into_iter().find(|known| known.name() == kind)?;
        let token = Self { kind, pin: pin.into(), secret: secret.into() };
        (token.to_string() == text).then_some(token)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("synod-{}-{}-{}", self.kind.name(), self.pin, self.secret);
        write!(f, "{text}-{}", hex::encode(&digest_of(&text)[..3]))
    }
}

/// The arguments that name a cluster and prove the right to join it.
#[derive(Args)]
pub struct TokenArgs {
    /// The address of any member, as `synod access invite` has printed it; several with commas
    #[arg(value_name = "MEMBER")]
    member: Option<String>,
    /// The token. Other users of this machine can see arguments [default: from SYNOD_JOIN_TOKEN]
    token: Option<String>,
    /// Read the token from this file, or with `-` from standard input
    #[arg(long, value_name = "FILE", conflicts_with = "token", requires = "member")]
    token_file: Option<PathBuf>,
}

/// The token stays out of logs.
impl fmt::Debug for TokenArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenArgs").finish_non_exhaustive()
    }
}

impl TokenArgs {
    /// The members' addresses and the token; `None` if the command names no cluster.
    pub fn read(&self) -> Result<Option<(Vec<String>, Token)>> {
        let wrong = |why: &str| Failure::usage(format!("{why}; nothing was changed"));
        let Some(members) = &self.member else { return Ok(None) };

        // A message about a bad address would print the token.
        if members.to_lowercase().contains("synod-")
            && !members.contains([':', '.'])
            && members.len() > 64
        {
            return Err(wrong("give a member's address before the token"));
        }
        let members = members.split(',').map(crate::address::with_port).collect::<Result<_>>()?;

        let text = match (&self.token, &self.token_file) {
            (Some(text), _) => text.clone(),
            (None, Some(file)) => {
                let bytes = read_file_or_stdin(file)
                    .map_err(|error| wrong(&format!("cannot read {}: {error}", file.display())))?;
                String::from_utf8_lossy(&bytes).into()
            }
            (None, None) => std::env::var(VARIABLE).map_err(|_| {
                wrong(&format!(
                    "give the token after the address, in --token-file or in {VARIABLE}"
                ))
            })?,
        };
        let why = "the token is mistyped or incomplete; copy it again, as one word that starts with `synod-`";
        Ok(Some((members, Token::parse(&text).ok_or_else(|| wrong(why))?)))
    }
}
