//! The JSON bodies of the routes for joining, for `synod access` and of `/auth/me`.

use std::collections::BTreeMap;

use ring::hmac;
use serde::{Deserialize, Serialize};
use synod_cluster::config::Member;
use synod_engines::EngineName;
use synod_rights::trust::{Holder, Invitation, Role, Roster};
use synod_rights::{Digest, Permission};

use crate::secrets::digest_of;

/// The file in a machine's data directory with the settings of the service `tasks`.
pub const TASK_SETTINGS: &str = "tasks.toml";

/// The name of a public key in lists and files.
pub fn key_id(public_key: &str) -> String {
    token_id(&digest_of(public_key))
}

/// The name of a token, which reveals too little of its hash to be of use.
pub fn token_id(digest: &Digest) -> String {
    hex::encode(&digest[..6])
}

/// The answer of `/auth/hello` to the id of a token. It travels over an unverified connection.
#[derive(Serialize, Deserialize)]
pub struct Hello {
    /// An [`Introduction`] as JSON.
    pub introduction: String,
    /// The introduction's [signature](Self::sign), or the reason why the token is not valid.
    pub signature: Result<String, String>,
}

impl Hello {
    /// Shows that the server knows a token's hash. A removed member has the authority's key, but no
    /// hash of a token that is still valid.
    pub fn sign(token: &Digest, introduction: &str) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA256, token);
        hex::encode(hmac::sign(&key, introduction.as_bytes()).as_ref())
    }
}

/// The certificates of a cluster's authorities, the public keys of its members, and its services.
#[derive(Serialize, Deserialize)]
pub struct Introduction {
    pub lineage: u64,
    pub authorities: Vec<String>,
    pub members: Vec<String>,
    pub services: Vec<String>,
    /// The addresses that the answering member publishes. Only for a known token.
    pub node: Option<Member>,
}

/// The request of `/auth/join`.
#[derive(Default, Serialize, Deserialize)]
pub struct Join {
    pub secret: String,
    pub key: String,
    /// A machine's `host:port`.
    pub address: Option<String>,
    /// The ports of that host at which the machine answers the [call](crate::callback) of the member.
    pub ports: Vec<u16>,
    /// The id of a member that has joined before.
    pub node: Option<u64>,
    /// The dead member that a new one is to replace.
    pub replaces: Option<u64>,
}

/// The answer of `/auth/join`. Only a member gets the authority's private key.
#[derive(Serialize, Deserialize)]
pub struct Welcome {
    pub directory: Directory,
    pub holder: Holder,
    pub certificate: String,
    pub authority_key: Option<String>,
}

/// The answer of `/auth/directory` to the cluster id and version of the caller's roster, if it has one.
#[derive(Clone, Serialize, Deserialize)]
pub struct Directory {
    pub cluster: u64,
    pub founding: Option<synod_engine::FoundingId>,
    pub engine: EngineName,
    pub nodes: Vec<Member>,
    pub services: Vec<String>,
    /// The further hosts in the node's certificate.
    pub names: Vec<String>,
    /// The certificate of the authority that the node issues from.
    pub authority: String,
    /// Only for machines, and only if it differs from theirs.
    pub roster: Option<Roster>,
    /// Beside a roster, the node's [`TASK_SETTINGS`].
    pub task_settings: String,
}

/// The answer of `/auth/me`.
#[derive(Serialize, Deserialize)]
pub struct Me {
    /// `None` for a caller without a login, at a node that accepts plain connections.
    pub user: Option<String>,
    pub permissions: Vec<Permission>,
}

/// The request of `/auth/access`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Access {
    /// Answered with a [`Listing`].
    List,
    /// Answered with the node's address for clients, and its authority's certificate.
    Invite { digest: Digest, role: Role, valid_s: u64 },
    /// Answered with a chain.
    Record { key: String, user: String, valid_s: u64 },
    /// Takes an id, a user's name or `node-ID`. Answered with descriptions of what it has ended.
    Revoke(String),
    /// Answered with the new authority's certificate.
    Rotate { forgets_older: bool },
    /// Answered with the end of the time for opening, in seconds since 1970.
    Open,
    /// Ends the time for opening.
    Close,
}

/// The roster, and the tokens by their ids.
#[derive(Serialize, Deserialize)]
pub struct Listing {
    pub roster: Roster,
    pub invitations: BTreeMap<String, Invitation>,
}
