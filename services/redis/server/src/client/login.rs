//! `AUTH` and `HELLO`. The node's users are checked on a blocking thread, one password at a time.

use std::path::Path;

use synod_cluster::config::TlsSettings;
use synod_error::{ErrorMessage, bail, message};
use synod_http::{Caller, Origin, Unidentified};
use synod_redis_keyspace::{Protocol, Reply, parse_i64};
use synod_tls::Credential;

use super::list::check_name;
use super::{Client, REDIS_VERSION, shown};
use crate::access::is_word;

/// Maximum length of a user's name or secret.
const MAX_CREDENTIAL_BYTES: usize = 4 << 10;

/// The start of every token.
const TOKEN_PREFIX: &str = "synod_";

const WRONG: &str = "WRONGPASS invalid username-password pair or user is disabled.";

/// The ways to log in without TLS.
#[derive(Clone, Default)]
pub(crate) enum Passwords {
    /// None: a secure cluster needs TLS, and any other admits clients by their user or address.
    #[default]
    NeedTls,
    /// The users of a secure cluster may send theirs.
    OfUsers,
    /// Clients that are no users need this password, as long as the node accepts plain connections.
    Shared { password: Vec<u8>, are_users_plain: bool },
}

impl Passwords {
    fn are_users_plain(&self) -> bool {
        matches!(self, Self::OfUsers | Self::Shared { are_users_plain: true, .. })
    }

    /// Checks the two settings in a service's table. `key` is the name of the setting with the file.
    pub(crate) fn new(
        table: &str,
        key: &str,
        tls: Option<&TlsSettings>,
        allows_plain: Option<bool>,
        file: Option<&Path>,
    ) -> Result<Self, ErrorMessage> {
        let accepts_plain = tls.is_none_or(|tls| tls.accept_plain);
        match (tls.is_some(), allows_plain, file) {
            (_, _, Some(_)) if !accepts_plain => Err(message!(
                "[{table}] {key} is for clusters without TLS, or with accept_plain. A secure cluster has users: add one \
                 called `default` with that password, and remove {key} together with accept_plain"
            )),
            (false, Some(true), _) => Err(message!(
                "[{table}] allow_plain_passwords is for the users of a secure cluster. Without TLS, set password_file"
            )),
            (true, Some(true), None) => Ok(Self::OfUsers),
            (_, _, None) => Ok(Self::NeedTls),
            (_, _, Some(file)) => {
                let named = |why: &dyn std::fmt::Display| {
                    message!("[{table}] {key} {}: {why}", file.display())
                };
                if file.is_relative() {
                    return Err(named(&"write the full path"));
                }
                let text = std::fs::read_to_string(file).map_err(|why| named(&why))?;
                let password = Credential::trimmed(&text);
                match password.is_empty()
                    || password.len() > MAX_CREDENTIAL_BYTES
                    || password.contains('\n')
                {
                    true => Err(named(&"the file must have one line, of at most 4 KiB")),
                    false => Ok(Self::Shared {
                        password: password.into(),
                        are_users_plain: allows_plain == Some(true),
                    }),
                }
            }
        }
    }
}

/// Takes the same time wherever two secrets of one length differ.
fn is_same_secret(left: &[u8], right: &[u8]) -> bool {
    let difference = left
        .iter()
        .zip(right)
        .fold(0, |bits, (left, right)| std::hint::black_box(bits | (left ^ right)));
    left.len() == right.len() && difference == 0
}

impl Client {
    pub(crate) async fn auth(&mut self, args: &[&[u8]], out: &mut Vec<u8>) {
        let result = match args {
            [_, secret] => self.log_in(b"default", secret).await,
            [_, user, secret] => self.log_in(user, secret).await,
            _ => Err("ERR syntax error".into()),
        };
        let reply = &mut Reply::new(out, self.protocol);
        match result {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(&error.to_string()),
        }
    }

    /// Runs `HELLO`. A sentinel has no `role`.
    pub(crate) async fn hello(&mut self, args: &[&[u8]], role: Option<&str>, out: &mut Vec<u8>) {
        let result = self.apply_hello(&args[1..]).await;
        let reply = &mut Reply::new(out, self.protocol);
        if let Err(error) = result {
            return reply.error(&error.to_string());
        }
        reply.map(6 + usize::from(role.is_some()));
        for text in ["server", "redis", "version", REDIS_VERSION, "proto"] {
            reply.bulk(text.as_bytes());
        }
        reply.integer(if self.protocol == Protocol::Resp3 { 3 } else { 2 });
        reply.bulk(b"id");
        reply.integer(self.id as i64);
        let role = role.into_iter().flat_map(|role| ["role", role]);
        for text in ["mode", self.mode()].into_iter().chain(role).chain(["modules"]) {
            reply.bulk(text.as_bytes());
        }
        reply.array(0);
    }

    /// Applies all arguments of `HELLO`, or none.
    async fn apply_hello(&mut self, args: &[&[u8]]) -> Result<(), ErrorMessage> {
        let protocol = match args.first().map(|version| parse_i64(version)) {
            None => self.protocol,
            Some(Some(2)) => Protocol::Resp2,
            Some(Some(3)) => Protocol::Resp3,
            Some(Some(_)) => bail!("NOPROTO unsupported protocol version"),
            Some(None) => bail!("ERR Protocol version is not an integer or out of range"),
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
                [option, ..] => bail!("ERR Syntax error in HELLO option '{}'", shown(option)),
            }
        }
        if let Some((user, secret)) = login {
            self.log_in(user, secret).await?;
        }
        if !self.access.is_authenticated() {
            bail!("NOAUTH HELLO needs the option AUTH, or an earlier AUTH command");
        }
        self.set_protocol(protocol);
        if let Some(name) = name {
            self.update_info(|info| info.name = name);
        }
        Ok(())
    }

    /// Changes the connection's user. Clients that are given no user name send `default`, with
    /// a token or with the password of the user of that name.
    async fn log_in(&mut self, user: &[u8], secret: &[u8]) -> Result<(), ErrorMessage> {
        // Libraries send this for a server without a password. It claims nothing, so a client that
        // is served without a login keeps its rights, and gains none.
        let is_blank = user == b"default" && secret.is_empty();
        if is_blank && self.access.has_caller() && !self.has_sent_password {
            return Ok(());
        }

        let is_shared = matches!(&self.front.passwords, Passwords::Shared { password, .. }
            if user == b"default" && is_same_secret(secret, password));
        if !is_shared {
            return self.log_in_as_user(user, secret).await;
        }

        // While a cluster is being secured, the user `default` takes over from the shared password.
        let rights = self.front.security.gate().map(|gate| gate.rights());
        let has_user = rights.is_some_and(|rights| {
            rights.borrow().as_ref().is_some_and(|rights| rights.password("default").is_some())
        });
        let may_be_user = self.origin.is_secure() || self.front.passwords.are_users_plain();
        if has_user && may_be_user && self.log_in_as_user(user, secret).await.is_ok() {
            return Ok(());
        }
        if self.origin.certificate_name().is_some() {
            return self.identify(&self.origin.clone(), None).await;
        }

        // The password admits a caller from anywhere, and only to this service.
        self.set_caller(Some(self.front.security.client_of(self.front.service, &self.origin)));
        self.has_sent_password = true;
        Ok(())
    }

    /// Whether the node refuses this client unless it logs in. Loopback is all that such a node
    /// listens on, so no member's address can occur.
    pub(crate) fn is_stranger(&self) -> bool {
        let access = self.front.security.plain_access();
        !self.origin.is_secure() && access.admit(|| self.origin.source()).is_err()
    }

    async fn log_in_as_user(&mut self, user: &[u8], secret: &[u8]) -> Result<(), ErrorMessage> {
        let origin = match &self.front.passwords {
            _ if self.origin.is_secure() => self.origin.clone(),
            Passwords::OfUsers | Passwords::Shared { are_users_plain: true, .. } => {
                Origin::new(self.origin.address(), true, None)
            }
            Passwords::Shared { .. } => {
                self.front.security.audit(
                    "default",
                    self.origin.address(),
                    "wrong user or password",
                );
                return Err(WRONG.into());
            }
            Passwords::NeedTls => {
                let service = self.front.service;
                bail!(
                    "ERR AUTH needs TLS, because no password is set: connect without one, use rediss:// on a \
                     secure cluster, or set password_file in [{service}]"
                );
            }
        };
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
        self.identify(&origin, Some(credential.to_header().as_bytes())).await
    }

    async fn identify(
        &mut self,
        origin: &Origin,
        header: Option<&[u8]>,
    ) -> Result<(), ErrorMessage> {
        match self.front.security.identify(origin, header).await {
            Ok(caller) => self.set_caller(Some(caller)),
            Err(Unidentified::Denied(_) | Unidentified::Stranger(_)) => return Err(WRONG.into()),
            Err(error @ Unidentified::NotYet) => bail!("LOADING {error}"),
        }
        self.has_sent_password = true;
        Ok(())
    }

    fn set_caller(&mut self, caller: Option<Caller>) {
        if let Some(caller) = &caller {
            self.origin.report_user(caller.name());
        }
        self.access.set_caller(caller);
        self.update_info(|info| info.user = self.access.user().into());
        // The subscriptions were allowed to the previous user.
        self.is_closing |= !self.may_keep_listening();
    }

    /// Ends a login by password. A client that is known without one stays so.
    pub(super) fn log_out(&mut self) {
        if std::mem::take(&mut self.has_sent_password) {
            self.set_caller(None);
        }
    }
}
