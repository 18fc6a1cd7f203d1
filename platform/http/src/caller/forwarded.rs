//! Carries a caller to the node that acts for it, in the header `synod-caller`.
//!
//! The header names the caller and its proof, and no rights. The acting node looks those up itself,
//! so a removal or a revocation ends a forwarded request as it ends any other.
//!
//! | the sender is | it may speak for |
//! |---|---|
//! | a node with a certificate | any caller |
//! | anonymous, and [trusted as a node](Caller::is_trusted_as_node) | anonymous callers and root, who get at most the sender's rights |
//! | anyone else | nobody |

use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use synod_rights::{Digest, Password, Proof, ROOT};
use synod_tls::{Relation, Source};

use super::{Caller, Identity, User};
use crate::security::NO_CREDENTIAL;
use crate::{Origin, Unidentified};

pub(crate) const CALLER: HeaderName = HeaderName::from_static("synod-caller");

/// The value of the header, as JSON. Nodes of adjacent releases exchange it.
#[derive(Serialize, Deserialize)]
struct Forwarded {
    address: IpAddr,
    is_secure: bool,
    claim: Identified,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Identified {
    Anonymous {
        #[serde(with = "SourceFormat")]
        source: Source,
        #[serde(with = "RelationFormat")]
        relation: Relation,
    },
    Superuser(String),
    User {
        name: String,
        #[serde(with = "ProofFormat")]
        proof: Proof,
        /// Distinguishes the user from a later one with the same name.
        mark: Option<u64>,
    },
    Worker(String),
    /// A caller whose rights end at the node that it has reached.
    Local,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Source", rename_all = "snake_case")]
enum SourceFormat {
    User(u32),
    /// Sent as `Unknown`, because 0.1.6 would refuse the header. Both are strangers.
    #[serde(rename(serialize = "unknown"))]
    Unmapped,
    Host(IpAddr),
    Proxy,
    Unknown,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Relation", rename_all = "snake_case")]
enum RelationFormat {
    Owner,
    Member,
    Stranger,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Proof", rename_all = "snake_case")]
enum ProofFormat {
    Certificate,
    Password(Password),
    Token(Digest),
}

impl Caller {
    /// The headers with which another node serves a request as this caller's, and not as this node's.
    pub fn forwarding_headers(&self) -> HeaderMap {
        let claim = match &self.identity {
            Identity::Anonymous(anonymous) => {
                Identified::Anonymous { source: anonymous.source, relation: anonymous.relation }
            }
            Identity::Superuser(name) => Identified::Superuser(name.to_string()),
            Identity::User(User { name, proof, standing: Some(_), .. }) => {
                Identified::User { name: name.to_string(), proof: *proof, mark: self.mark() }
            }
            Identity::Worker(name) => Identified::Worker(name.to_string()),
            Identity::User(_)
            | Identity::ClientOf(_)
            | Identity::Unchecked { .. }
            | Identity::Untrusted(_) => Identified::Local,
        };
        let forwarded = Forwarded { address: self.address, is_secure: self.is_secure, claim };
        let text = serde_json::to_vec(&forwarded).expect("a caller has no maps");

        // A name that fits in no header must not lead to a request without one. The empty value is refused.
        let mut value = HeaderValue::from_bytes(&text).unwrap_or(HeaderValue::from_static(""));
        value.set_sensitive(true);
        HeaderMap::from_iter([(CALLER, value)])
    }

    /// Whether the caller has reached another node, which has forwarded its request.
    pub fn is_forwarded(&self) -> bool {
        self.is_forwarded
    }

    /// The caller for whom this one sends a request with `header`.
    pub(crate) async fn speaking_for(self, header: &HeaderValue) -> Result<Self, Unidentified> {
        let refuse = |why: &str| Unidentified::Stranger(self.deny(why.into()).0);
        if !self.is_trusted_as_node() {
            return Err(refuse("only nodes speak for others"));
        }
        let Ok(Forwarded { address, is_secure, claim }) = serde_json::from_slice(header.as_bytes())
        else {
            return Err(refuse("the header synod-caller is malformed"));
        };

        // The origin has no presence, because the node that the caller has reached lists it.
        let origin = Origin::new(address, is_secure && self.is_secure, None);
        let security = &self.security;
        let sender = match &self.identity {
            Identity::Anonymous(anonymous) => Some(anonymous),
            _ => None,
        };
        let caller = match (claim, sender) {
            // A stranger cannot choose the address in the audit log, or hide from that log.
            (_, Some(_)) if self.is_stranger() => return Ok(self.clone()),
            (Identified::Anonymous { .. }, _) if !security.accepts_anonymous() => {
                return Err(refuse(NO_CREDENTIAL));
            }
            (Identified::Anonymous { source, relation }, _) => {
                // The owner of a node on another machine is only a member here.
                let (source, relation) = match sender {
                    Some(sender) if relation == Relation::Owner => (sender.source, sender.relation),
                    Some(_) | None => (source, relation),
                };
                let origin = origin.with_source(source);
                security.admit_as(&origin, relation)?;
                security.anonymous_as(&origin, relation).await
            }
            // While a cluster moves to TLS, a node that has it may dial one that has none yet.
            (Identified::Superuser(_), Some(_)) => self.clone(),
            (Identified::User { name, .. }, Some(_)) if name == ROOT => self.clone(),
            (Identified::User { .. } | Identified::Worker(_), Some(_)) => {
                return Err(refuse("only a node with a certificate speaks for a user"));
            }
            (Identified::Superuser(name), None) => Self::superuser(security, &origin, &name),
            (Identified::Worker(name), None) => Self::worker(security, &origin, &name),
            (Identified::User { name, proof, mark }, None) => {
                self.find_user(&origin, &name, proof, mark).await?
            }
            (Identified::Local, _) => {
                return Err(refuse("the caller has no rights at other nodes"));
            }
        };
        Ok(Self { is_forwarded: true, ..caller })
    }

    async fn find_user(
        &self,
        origin: &Origin,
        name: &str,
        proof: Proof,
        mark: Option<u64>,
    ) -> Result<Self, Unidentified> {
        let security = &self.security;
        let find = || security.logged_in(origin, name, proof).filter(|user| user.mark() == mark);
        if let Some(user) = find() {
            return Ok(user);
        }

        // The sender may know a user or a credential that this node has not applied yet.
        if !security.catch_up_with_users().await {
            return Err(Unidentified::NotYet);
        }
        find().ok_or_else(|| {
            let why = format!("{name} was removed, or the password or token is no longer valid");
            security.audit(name, origin.address, &why);
            Unidentified::Stranger(why)
        })
    }

    /// A number that follows from the user's secret key, and does not reveal it.
    fn mark(&self) -> Option<u64> {
        self.id_permutation().map(|permutation| permutation.hide(u64::MAX))
    }
}
