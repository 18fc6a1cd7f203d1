//! `CLIENT`, and the list of a node's connections.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use synod_error::{ErrorMessage, bail};
use synod_io::sync::lock;
use synod_redis_keyspace::command::COMMANDS;
use synod_redis_keyspace::{Protocol, Reply, parse_i64};
use tokio::net::TcpStream;

use super::{Client, NOT_AN_INTEGER, shown, subcommand};
use crate::access::is_word;
use crate::connection::PortKind;
use crate::mailbox::{Mailbox, Unblock};

/// Maximum length of a connection's name, and of its library's name and version.
const MAX_NAME_BYTES: usize = 256;

const SUBCOMMANDS: [&str; 9] = [
    "ID",
    "GETNAME",
    "SETNAME <name>",
    "SETINFO LIB-NAME|LIB-VER <value>",
    "INFO",
    "LIST [TYPE <type> | ID <id> ...]",
    "KILL <address> | [ID|TYPE|USER|ADDR|LADDR|MAXAGE|SKIPME <value>] ...",
    "REPLY ON|OFF|SKIP",
    "UNBLOCK <id> [TIMEOUT|ERROR]",
];

/// A connection, as `CLIENT LIST` shows it.
pub(crate) struct ClientInfo {
    pub(super) name: String,
    pub(super) user: String,
    pub(super) remote: String,
    pub(crate) port: PortKind,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(super) is_watching: bool,
    local: String,
    library: String,
    library_version: String,
    database: u8,
    subscriptions: [usize; 3],
    is_monitor: bool,
    opened: Instant,
}

impl ClientInfo {
    pub(super) fn new(
        socket: &TcpStream,
        port: PortKind,
        user: &str,
        mailbox: Arc<Mailbox>,
    ) -> Self {
        let [remote, local] = [socket.peer_addr(), socket.local_addr()]
            .map(|address| address.map(|address| address.to_string()).unwrap_or_default());
        Self {
            name: String::new(),
            user: user.into(),
            remote,
            port,
            mailbox,
            is_watching: false,
            local,
            library: String::new(),
            library_version: String::new(),
            database: 0,
            subscriptions: [0; 3],
            is_monitor: false,
            opened: Instant::now(),
        }
    }

    pub(super) fn is_subscriber(&self) -> bool {
        self.subscriptions != [0; 3]
    }

    fn line(&self, id: u64, uptime_s: u64) -> String {
        let Self { name, user, remote, local, library, library_version, database, .. } = self;
        let [channels, patterns, shard_channels] = self.subscriptions;
        let age_s = self.opened.elapsed().as_secs();
        let idle_s = uptime_s.saturating_sub(self.mailbox.last_active_s.load(Relaxed)).min(age_s);
        let command = COMMANDS
            .get(self.mailbox.last_command.load(Relaxed))
            .map_or("NULL", |command| command.name);
        let version = if self.mailbox.is_resp3.load(Relaxed) { 3 } else { 2 };
        let flags = [
            ('O', self.is_monitor),
            ('P', self.is_subscriber()),
            ('b', self.mailbox.is_blocked.load(Relaxed)),
        ];
        let flags =
            String::from_iter(flags.iter().filter(|(_, is_set)| *is_set).map(|(letter, _)| letter));
        let flags = if flags.is_empty() { "N" } else { &flags };
        format!(
            "id={id} addr={remote} laddr={local} name={name} age={age_s} idle={idle_s} flags={flags} db={database} \
             sub={channels} psub={patterns} ssub={shard_channels} cmd={command} user={user} resp={version} \
             lib-name={library} lib-ver={library_version}\n"
        )
    }
}

type Filter<'a> = Box<dyn Fn(u64, &ClientInfo) -> bool + 'a>;

fn parse_filter<'a>(name: &[u8], value: &'a [u8]) -> Result<Filter<'a>, ErrorMessage> {
    let positive = || {
        parse_i64(value).and_then(|number| u64::try_from(number).ok()).filter(|number| *number > 0)
    };
    Ok(match (&name.to_ascii_lowercase()[..], &value.to_ascii_lowercase()[..]) {
        (b"id", _) => {
            let wanted = positive().ok_or("ERR client-id should be greater than 0")?;
            Box::new(move |id, _| id == wanted)
        }
        (b"maxage", _) => {
            let max_s = positive().ok_or("ERR maxage should be greater than 0")?;
            Box::new(move |_, info| info.opened.elapsed().as_secs() >= max_s)
        }
        (b"type", b"normal") => Box::new(|_, info| !info.is_subscriber()),
        (b"type", b"pubsub") => Box::new(|_, info| info.is_subscriber()),
        (b"type", b"master" | b"primary" | b"replica" | b"slave") => Box::new(|_, _| false),
        (b"type", _) => bail!("ERR Unknown client type '{}'", shown(value)),
        (b"user", _) => Box::new(move |_, info| info.user.as_bytes() == value),
        (b"addr", _) => Box::new(move |_, info| info.remote.as_bytes() == value),
        (b"laddr", _) => Box::new(move |_, info| info.local.as_bytes() == value),
        _ => bail!("ERR syntax error"),
    })
}

/// Checks a name that appears in `CLIENT LIST`.
pub(super) fn check_name(name: &[u8]) -> Result<String, ErrorMessage> {
    if name.len() > MAX_NAME_BYTES {
        bail!("ERR Client names have at most {MAX_NAME_BYTES} bytes.");
    }
    if !name.iter().all(u8::is_ascii_graphic) {
        bail!("ERR Client names cannot contain spaces, newlines or special characters.");
    }
    Ok(String::from_utf8_lossy(name).into_owned())
}

impl Client {
    pub(super) fn update_info<T>(&self, update: impl FnOnce(&mut ClientInfo) -> T) -> T {
        update(lock(&self.front.clients).get_mut(&self.id).expect("open connections are listed"))
    }

    /// Copies the state that `CLIENT LIST` and `INFO` show.
    pub(crate) fn publish_info(&self) {
        self.update_info(|info| {
            info.database = self.database;
            info.subscriptions = self.subscriptions.counts();
            info.is_monitor = self.is_monitor;
            info.is_watching = self.watch_bytes > 0;
        });
    }

    pub(super) fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        self.mailbox.is_resp3.store(protocol == Protocol::Resp3, Relaxed);
    }

    pub(super) fn client(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) {
        if let Err(error) = self.try_client(args, reply) {
            reply.error(&error.to_string());
        }
    }

    fn try_client(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Result<(), ErrorMessage> {
        let uptime_s = self.front.started.elapsed().as_secs();
        let mut set = |name, field: fn(&mut ClientInfo) -> &mut String| {
            let name = check_name(name)?;
            self.update_info(|info| *field(info) = name);
            reply.ok();
            Ok(())
        };
        match (subcommand(args).as_str(), &args[2..]) {
            ("setname", [name]) => return set(name, |info| &mut info.name),
            ("setinfo", [option, name]) if is_word(option, "lib-name") => {
                return set(name, |info| &mut info.library);
            }
            ("setinfo", [option, name]) if is_word(option, "lib-ver") => {
                return set(name, |info| &mut info.library_version);
            }
            ("setinfo", [option, _]) => bail!("ERR Unrecognized option '{}'", shown(option)),
            ("id", []) => reply.integer(self.id as i64),
            ("getname", []) => match self.update_info(|info| info.name.clone()) {
                name if name.is_empty() => reply.null(),
                name => reply.bulk(name.as_bytes()),
            },
            ("info", []) => reply.verbatim(&self.update_info(|info| info.line(self.id, uptime_s))),
            ("list", [_]) => bail!("ERR syntax error"),
            ("list", options) => {
                let filters = options.iter().skip(1).map(|value| parse_filter(options[0], value));
                let filters = filters.collect::<Result<Vec<_>, _>>()?;
                let clients = lock(&self.front.clients);
                let chosen = clients.iter().filter(|(id, info)| {
                    filters.is_empty() || filters.iter().any(|filter| filter(**id, info))
                });
                reply.verbatim(
                    &chosen.map(|(id, info)| info.line(*id, uptime_s)).collect::<String>(),
                );
            }
            ("kill", [address]) => match self.kill(&[b"addr", address, b"skipme", b"no"])? {
                0 => bail!("ERR No such client"),
                _ => reply.ok(),
            },
            ("kill", options @ [_, ..]) => reply.integer(self.kill(options)?),
            ("unblock", [id, how @ ..]) if how.len() <= 1 => {
                let how = match how.first() {
                    Some(how) if is_word(how, "error") => Unblock::Error,
                    how if how.is_none_or(|how| is_word(how, "timeout")) => Unblock::Timeout,
                    _ => bail!("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"),
                };
                let (id, clients) =
                    (parse_i64(id).ok_or(NOT_AN_INTEGER)? as u64, lock(&self.front.clients));
                reply
                    .integer(clients.get(&id).is_some_and(|info| info.mailbox.unblock(how)).into());
            }
            ("reply", [mode]) if is_word(mode, "on") => {
                self.muted_requests = 0;
                reply.ok();
            }
            ("reply", [mode]) if is_word(mode, "off") => self.muted_requests = u64::MAX,
            ("reply", [mode]) if is_word(mode, "skip") => {
                self.muted_requests = self.muted_requests.max(1);
            }
            ("reply", _) => bail!("ERR syntax error"),
            ("help", []) => reply.help("CLIENT", &SUBCOMMANDS),
            (
                name @ ("id" | "getname" | "setname" | "setinfo" | "info" | "kill" | "unblock"),
                _,
            ) => {
                reply.wrong_arity(&format!("client|{name}"));
            }
            _ => reply.unknown_subcommand(args),
        }
        Ok(())
    }

    /// Closes the connections that pass all filters, and returns their number.
    fn kill(&mut self, options: &[&[u8]]) -> Result<i64, ErrorMessage> {
        let (pairs, []) = options.as_chunks::<2>() else { bail!("ERR syntax error") };
        let (mut filters, mut skips_self) = (Vec::new(), true);
        for [name, value] in pairs {
            match is_word(name, "skipme") && (is_word(value, "yes") || is_word(value, "no")) {
                true => skips_self = is_word(value, "yes"),
                false => filters.push(parse_filter(name, value)?),
            }
        }
        let mut count = 0;
        for (id, info) in lock(&self.front.clients).iter() {
            if filters.iter().all(|filter| filter(*id, info)) && !(skips_self && *id == self.id) {
                count += 1;
                // The caller's own connection still gets the reply.
                if *id == self.id { self.is_closing = true } else { info.mailbox.close() }
            }
        }
        Ok(count)
    }
}
