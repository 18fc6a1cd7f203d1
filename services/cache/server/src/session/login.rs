//! `AUTH` and `HELLO`. The node's users are checked on a blocking thread, one password at a time.

use synod_cache_keyspace::{Protocol, Reply, parse_i64};
use synod_http::Unidentified;
use synod_tls::Credential;

use super::client::check_name;
use super::{REDIS_VERSION, Session, shown};
use crate::access::{Access, is_word};
use crate::connection::PortKind;

/// Maximum length of a user's name or secret.
const MAX_CREDENTIAL_BYTES: usize = 4 << 10;

/// The start of every token.
const TOKEN_PREFIX: &str = "synod_";

const WRONG: &str = "WRONGPASS invalid username-password pair or user is disabled.";

impl Session {
    pub(super) async fn auth(&mut self, args: &[&[u8]], out: &mut Vec<u8>) {
        let result = match args {
            [_, secret] => self.log_in(b"default", secret).await,
            [_, user, secret] => self.log_in(user, secret).await,
            _ => Err("ERR syntax error".into()),
        };
        let reply = &mut Reply::new(out, self.protocol);
        match result {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(&error),
        }
    }

    pub(super) async fn hello(&mut self, args: &[&[u8]], out: &mut Vec<u8>) {
        let result = self.apply_hello(&args[1..]).await;
        let reply = &mut Reply::new(out, self.protocol);
        if let Err(error) = result {
            return reply.error(&error);
        }
        let mode = if self.port == PortKind::Cluster { "cluster" } else { "standalone" };
        reply.map(7);
        for text in ["server", "redis", "version", REDIS_VERSION, "proto"] {
            reply.bulk(text.as_bytes());
        }
        reply.integer(if self.protocol == Protocol::Resp3 { 3 } else { 2 });
        reply.bulk(b"id");
        reply.integer(self.id as i64);
        for text in ["mode", mode, "role", "master", "modules"] {
            reply.bulk(text.as_bytes());
        }
        reply.array(0);
    }

    /// Applies all arguments of `HELLO`, or none.
    async fn apply_hello(&mut self, args: &[&[u8]]) -> Result<(), String> {
        let protocol = match args.first().map(|version| parse_i64(version)) {
            None => self.protocol,
            Some(Some(2)) => Protocol::Resp2,
            Some(Some(3)) => Protocol::Resp3,
            Some(Some(_)) => return Err("NOPROTO unsupported protocol version".into()),
            Some(None) => {
                return Err("ERR Protocol version is not an integer or out of range".into());
            }
        };
        let (mut options, mut login, mut name) = (args.get(1..).unwrap_or_default(), None, None);
        loop {
            match options {
                [] => break,
                [option, user, secret, rest @ ..] if is_word(option, "auth") => {
                    (login, options) = (Some((*user, *secret)), rest);
                }
                [option, value, rest @ ..] if is_word(option, "setname") => {
                    (name, options) = (Some(check_name(value)?), rest);
                }
                [option, ..] => {
                    return Err(format!("ERR Syntax error in HELLO option '{}'", shown(option)));
                }
            }
        }
        if let Some((user, secret)) = login {
            self.log_in(user, secret).await?;
        }
        if !self.is_authenticated() {
            return Err("NOAUTH HELLO needs the option AUTH, or an earlier AUTH command".into());
        }
        self.protocol = protocol;
        self.update_info(|info| {
            info.protocol = protocol;
            if let Some(name) = name {
                info.name = name;
            }
        });
        Ok(())
    }

    /// Changes the connection's user. Clients that are given no user name send `default`, with
    /// a token or with the password of the user of that name.
    async fn log_in(&mut self, user: &[u8], secret: &[u8]) -> Result<(), String> {
        if !self.origin.is_secure() {
            return Err("ERR AUTH needs TLS. Without TLS the cache checks no password: \
                        connect without one, or use rediss:// on a secure cluster"
                .into());
        }
        let text = |bytes| {
            str::from_utf8(bytes)
                .ok()
                .filter(|text| text.len() <= MAX_CREDENTIAL_BYTES)
                .ok_or(WRONG)
        };
        let credential = match (text(user)?, text(secret)?) {
            ("default", token) if token.starts_with(TOKEN_PREFIX) => {
                Credential::Token(token.into())
            }
            (user, password) => Credential::password(user, password),
        };
        let header = credential.to_header();
        match self.host.security.identify(&self.origin, Some(header.as_bytes())).await {
            Ok(caller) => self.access = Access::new(Some(caller)),
            Err(Unidentified::Denied(_)) => return Err(WRONG.into()),
            Err(error @ Unidentified::NotYet) => return Err(format!("LOADING {error}")),
        }
        self.update_info(|info| info.user = self.access.user().into());
        Ok(())
    }
}
