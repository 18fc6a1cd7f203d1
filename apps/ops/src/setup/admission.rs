//! Verifies a cluster by a token, and then sends the token to it.

use std::io;
use std::time::Duration;

use futures_util::future::try_join_all;
use serde_json::json;
use synod_auth_server::wire::{Hello, Introduction, Join, Welcome, token_id};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cluster::config::Member;
use synod_rights::NODE;
use synod_tls::{Connector, Tls, issuing};
use tokio::time::timeout;

use super::failed;
use synod_auth_cli::nodes::Nodes;
use synod_auth_cli::token::{Kind, Token};

/// Covers an election, and the start of a cluster whose `synod init` still runs.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Time for a connection to one of a member's ports.
const PORT_TIMEOUT: Duration = Duration::from_secs(6);

/// A cluster that has proved to be the one of a token.
pub(super) struct Verified {
    /// Identifies the cluster across rotations and recoveries.
    pub(super) lineage: u64,
    pub(super) services: Vec<String>,
    /// The member that has answered.
    node: Member,
    addresses: Vec<String>,
    connector: Connector,
    secret: String,
}

pub(super) fn rejected(why: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::NotDone, format!("{why}; nothing was changed"))
}

impl Verified {
    /// Sends only the token's id, and changes nothing.
    pub(super) async fn of(addresses: &[String], token: &Token) -> Result<Self> {
        Self::unless_ended(addresses, token).await?.map_err(rejected)
    }

    /// The inner error is the reason why a token of this cluster is no longer valid.
    pub(super) async fn unless_ended(
        addresses: &[String],
        token: &Token,
    ) -> Result<std::result::Result<Self, String>> {
        let nodes = Nodes::new(addresses.into(), TIMEOUT, false);
        let id = json!(token_id(&token.digest())).to_string();
        let unverified = Connector::new(Tls::unverified().map_err(failed)?);
        let hello = unverified.scope(nodes.ask::<Hello>("hello", &id)).await;

        // Nothing was sent that could take effect, and the server's words are not trusted yet.
        let Hello { introduction: text, signature } = hello.map_err(|failure| {
            let exit = if failure.exit == Exit::Unknown { Exit::Unreachable } else { failure.exit };
            Failure::new(exit, failure.what.replace(char::is_control, " "))
        })?;

        let at = addresses.join(", ");
        let foreign = || rejected(format!("the token is for another cluster than the one at {at}"));
        let Introduction { lineage, authorities, members, services, node } =
            serde_json::from_str(&text).map_err(|_| foreign())?;
        let pinned = authorities.iter().find(|authority| Token::pin_of(authority) == token.pin);
        let pinned = pinned.ok_or_else(foreign)?;
        let signature = match signature {
            Ok(signature) => signature,
            Err(why) => return Ok(Err(why.replace(char::is_control, " "))),
        };
        if signature != Hello::sign(&token.digest(), &text) {
            return Err(rejected(format!(
                "the server at {at} cannot prove that it knows the token"
            )));
        }

        let node = node.ok_or_else(foreign)?;

        // The pin keeps out another holder of the token, and the keys keep out a removed member.
        let keys = members.iter().filter(|key| issuing::is_public_key(key));
        let keys = keys.map(|key| (key.as_str(), NODE.to_owned(), u64::MAX));
        let tls = Tls::trusting(issuing::with_roster([pinned.as_str()], keys)).map_err(failed)?;
        let secret = token.secret.clone();
        Ok(Ok(Self {
            lineage,
            services,
            node,
            addresses: addresses.into(),
            connector: Connector::new(tls),
            secret,
        }))
    }

    /// Checks that a machine of this kind reaches the addresses that the member publishes. The typed
    /// one may be another, and nobody has proved those of `synod init` before.
    pub(super) async fn check_published(&self, kind: Kind) -> Result<()> {
        let node = &self.node;

        // The handshake shows that a port leads to a member, with a certificate for that host. The
        // peer port gets none: it would log a warning about a caller without a node's certificate.
        let plain = Connector::default();
        let mut attempts = vec![reach(&self.connector, &node.client)];
        attempts.extend(node.http.iter().map(|http| reach(&self.connector, http)));
        if kind == Kind::Member {
            attempts.push(reach(&plain, &node.peer));
        }
        try_join_all(attempts).await.map(drop).map_err(|failure| {
            rejected(format!(
                "this machine cannot reach an address that node {0} publishes, {failure}; open that \
                 port in the firewall, or forward it behind NAT; if the address is wrong, stop node \
                 {0}, and give it another with `synod join --address`",
                node.id
            ))
        })
    }

    /// Has the cluster record a key. The request gets the token's secret here.
    pub(super) async fn admit(self, join: Join) -> Result<Welcome> {
        let join = json!(Join { secret: self.secret, ..join }).to_string();
        let nodes = Nodes::new(self.addresses, TIMEOUT, false);
        self.connector.scope(nodes.ask("join", &join)).await
    }
}

/// Connects to an address. The error names it.
async fn reach(connector: &Connector, address: &str) -> io::Result<()> {
    let connected = timeout(PORT_TIMEOUT, connector.connect(address)).await;
    let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    connected.map(drop).map_err(|error| io::Error::other(format!("{address}: {error}")))
}
