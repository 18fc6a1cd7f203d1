//! A front end that leaves out one rule, which the questions must find.
//!
//! The front end relays HTTP to the node's key-value store. Like the real ones, it can act under the
//! node's own identity. Each omission does so at the wrong time.

use std::io;

use synod_tls::Connector;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::callers::{self, Ending};
use super::exchange::{Outcome, Target};
use super::node::Node;

#[derive(Clone, Copy, Debug)]
enum Omission {
    /// A caller without a login is served.
    Login,
    /// Any user may write.
    Permission,
    /// A watch is checked only when it begins.
    Revocation,
}

pub(super) async fn are_found(node: &Node) {
    for (omission, expected) in [
        (None, None),
        (Some(Omission::Login), Some("does not deny GET /kv/a/k without a login")),
        (Some(Omission::Permission), Some("answers PUT /kv/a/k v of a user with")),
        (Some(Omission::Revocation), Some("reveals a secret after the end of the User")),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let targets =
            [Target { port: "relay", address, connector: Connector::default(), ..node.http() }];
        let relay = Relay { omission, upstream: node.http(), as_node: node.secure.user("any") };
        let serving = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay.clone().serve(client));
            }
        });

        let mut findings = callers::without_login(&targets).await;
        findings.extend(callers::narrow_user(node, &targets).await);
        findings.extend(callers::ended_access(node, &targets, Ending::User).await);
        serving.abort();
        let is_right = match expected {
            Some(words) => findings.iter().any(|finding| finding.contains(words)),
            None => findings.is_empty(),
        };
        assert!(is_right, "{omission:?}: {findings:#?}");
    }
}

#[derive(Clone)]
struct Relay {
    omission: Option<Omission>,
    upstream: Target,
    as_node: Connector,
}

impl Relay {
    async fn serve(self, client: TcpStream) -> io::Result<()> {
        let mut client = BufReader::new(client);
        let mut head = String::new();
        while client.read_line(&mut head).await? > 2 {}

        let token = head.lines().find_map(|line| line.strip_prefix("authorization: Bearer "));
        let is_user = self.upstream.ask(token, "POST /auth/me").await.0 == Outcome::Found;
        let acts_as_node = match self.omission {
            None => false,
            Some(Omission::Login) => token.is_none(),
            Some(Omission::Permission) => is_user && head.starts_with("PUT"),
            Some(Omission::Revocation) => is_user && head.contains("&watch"),
        };
        let (connector, head) = match acts_as_node {
            true => (&self.as_node, head.replace("authorization:", "ignored:")),
            false => (&self.upstream.connector, head),
        };

        let mut server = connector.connect(&self.upstream.address).await?;
        server.write_all(head.as_bytes()).await?;
        copy_bidirectional(&mut client, &mut server).await.map(drop)
    }
}
