//! `CLIENT`, and the list of a host's connections.

use std::net::SocketAddr;
use std::time::Instant;

use synod_cache_keyspace::{Protocol, Reply};
use synod_io::sync::lock;
use tokio::net::TcpStream;

use super::{Forwarding, Session, shown, subcommand};
use crate::access::is_word;
use crate::connection::PortKind;

/// Maximum length of a connection's name, and of its library's name and version.
const MAX_NAME_BYTES: usize = 256;

/// A connection, as `CLIENT LIST` shows it.
#[derive(Debug)]
pub(crate) struct ClientInfo {
    pub(super) name: String,
    pub(super) user: String,
    pub(super) protocol: Protocol,
    library: String,
    library_version: String,
    remote: Option<SocketAddr>,
    local: Option<SocketAddr>,
    opened: Instant,
}

impl ClientInfo {
    pub(super) fn new(socket: &TcpStream, user: &str) -> Self {
        Self {
            name: String::new(),
            user: user.into(),
            protocol: Protocol::Resp2,
            library: String::new(),
            library_version: String::new(),
            remote: socket.peer_addr().ok(),
            local: socket.local_addr().ok(),
            opened: Instant::now(),
        }
    }

    fn line(&self, id: u64) -> String {
        let Self { name, user, library, library_version, .. } = self;
        let [remote, local] = [self.remote, self.local]
            .map(|address| address.map_or_else(String::new, |address| address.to_string()));
        let age_s = self.opened.elapsed().as_secs();
        let version = if self.protocol == Protocol::Resp3 { 3 } else { 2 };
        format!(
            "id={id} addr={remote} laddr={local} name={name} age={age_s} flags=N db=0 sub=0 psub=0 \
             user={user} resp={version} lib-name={library} lib-ver={library_version}\n"
        )
    }
}

/// Checks a name that appears in `CLIENT LIST`.
pub(super) fn check_name(name: &[u8]) -> Result<String, String> {
    if name.len() > MAX_NAME_BYTES {
        return Err(format!("ERR Client names have at most {MAX_NAME_BYTES} bytes."));
    }
    if !name.iter().all(u8::is_ascii_graphic) {
        return Err(
            "ERR Client names cannot contain spaces, newlines or special characters.".into()
        );
    }
    Ok(String::from_utf8_lossy(name).into_owned())
}

impl Session {
    pub(super) fn update_info<T>(&self, update: impl FnOnce(&mut ClientInfo) -> T) -> T {
        update(lock(&self.host.clients).get_mut(&self.id).expect("open connections are listed"))
    }

    pub(super) fn client(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) {
        let is_from_node = self.port == PortKind::Cluster && self.access.is_trusted_as_node();
        match (subcommand(args).as_str(), &args[2..]) {
            ("id", []) => reply.integer(self.id as i64),
            ("getname", []) => match self.update_info(|info| info.name.clone()) {
                name if name.is_empty() => reply.null(),
                name => reply.bulk(name.as_bytes()),
            },
            ("setname", [name]) => self.set_name(name, |info| &mut info.name, reply),
            ("setinfo", [option, name]) if is_word(option, "lib-name") => {
                self.set_name(name, |info| &mut info.library, reply);
            }
            ("setinfo", [option, version]) if is_word(option, "lib-ver") => {
                self.set_name(version, |info| &mut info.library_version, reply);
            }
            ("setinfo", [option, _]) | ("list", [option, ..]) => {
                reply.error(&format!("ERR Unrecognized option '{}'", shown(option)));
            }
            ("info", []) => reply.verbatim(&self.update_info(|info| info.line(self.id))),
            ("list", []) => {
                let clients = lock(&self.host.clients);
                reply
                    .verbatim(&clients.iter().map(|(id, info)| info.line(*id)).collect::<String>());
            }
            ("kill", [option, kind])
                if is_word(option, "type")
                    && (is_word(kind, "replica") || is_word(kind, "slave")) =>
            {
                reply.integer(crate::replication::disconnect_replicas(&self.host) as i64);
            }
            ("kill", _) => reply.error("ERR CLIENT KILL supports only TYPE replica"),
            // The plain ports of other nodes send the next two.
            ("restrict", options) if is_from_node => match self.access.restrict(options) {
                Some(()) => reply.ok(),
                None => reply.error("ERR syntax error"),
            },
            ("forward", layout @ ([] | [_])) if is_from_node => {
                let own = layout.first().map(|_| crate::plain::layout(&self.host.picture()));
                let agrees = own.is_none_or(|own| layout[0] == own.to_string().as_bytes());
                self.required_layout = own;
                self.forwarding = if agrees { Forwarding::Running } else { Forwarding::Stopped };
                // The following commands need a view that is as new as the compared layout.
                self.was_slow |= !layout.is_empty();
                reply.ok();
            }
            (name @ ("id" | "getname" | "setname" | "setinfo" | "info"), _) => {
                reply.wrong_arity(&format!("client|{name}"));
            }
            _ => reply.unknown_subcommand(args),
        }
    }

    fn set_name(
        &self,
        name: &[u8],
        field: fn(&mut ClientInfo) -> &mut String,
        reply: &mut Reply<'_>,
    ) {
        match check_name(name) {
            Ok(name) => {
                self.update_info(|info| *field(info) = name);
                reply.ok();
            }
            Err(error) => reply.error(&error),
        }
    }
}
