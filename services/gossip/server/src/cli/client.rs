//! The commands that ask a running member.

use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpStream};

use crate::{KeyFile, Member, check_fact};
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::{confirm, print_json, write_bytes};
use synod_net::control::{Channel, Protocol};

use crate::cli::control::{PROTOCOL, Reply, Request, tokens};
use crate::cli::{failure, show};

/// Room for a member with the most and largest facts, every byte escaped.
const MAX_REPLY_BYTES: usize = 2 << 20;

/// A command's way to the local member.
pub(crate) struct Client {
    pub(crate) port: u16,
    pub(crate) key: Option<KeyFile>,
    pub(crate) json: bool,
}

impl Client {
    pub(crate) fn members(&self) -> Result<()> {
        let members = self.ask(&Request::Members)?.collect::<Result<Vec<_>>>()?;
        if self.json {
            members.iter().for_each(|member| show::line(member, self.json));
        } else {
            show::table(&members);
        }
        Ok(())
    }

    pub(crate) fn watch(&self) -> Result<()> {
        for member in self.ask(&Request::Watch)? {
            match writeln!(io::stdout(), "{}", show::text(&member?, self.json)) {
                Ok(()) => {}
                // The reader closed the pipe, as with `| head`.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
                Err(error) => {
                    return Err(Failure::new(Exit::Untold, format!("cannot print: {error}")));
                }
            }
        }
        Ok(())
    }

    /// Sets or withdraws a fact. With `must_exist`, fails if the member did not have it.
    pub(crate) fn publish(&self, key: &str, value: Option<String>, must_exist: bool) -> Result<()> {
        check_fact(key, value.as_deref().unwrap_or_default()).map_err(failure)?;
        let done = json!({ "key": key, "value": value });
        let change = if value.is_some() { "written" } else { "deleted" };
        let before = self.ask(&Request::Publish { key: key.into(), value })?.next().transpose()?;
        if must_exist && before.is_some_and(|member| !member.facts.contains_key(key)) {
            return Err(Failure::new(Exit::No, format!("there is no fact {key:?}")));
        }
        if self.json {
            print_json(&done);
        } else {
            confirm(format_args!("{change}"));
        }
        Ok(())
    }

    pub(crate) fn get(&self, key: &str, of: Option<&str>) -> Result<()> {
        check_fact(key, "").map_err(failure)?;
        let mut is_found = false;
        for member in self.ask(&Request::Members)? {
            let Member { name, health, facts, .. } = member?;
            let is_meant = health.is_live() && of.is_none_or(|of| of == name);
            let Some(value) = facts.get(key).filter(|_| is_meant) else { continue };
            is_found = true;
            match (self.json, of) {
                (true, _) => print_json(&json!({ "name": name, "key": key, "value": value })),
                (false, Some(_)) => write_bytes(value.as_bytes()),
                (false, None) => outln!("{name} {}", show::word(value)),
            }
        }
        if is_found {
            return Ok(());
        }
        let called = of.map(|name| format!(" called {name:?}")).unwrap_or_default();
        Err(Failure::new(Exit::No, format!("no live member{called} has the fact {key:?}")))
    }

    pub(crate) fn forget(&self, name: &str) -> Result<()> {
        self.ask(&Request::Forget { name: name.into() })?.next().transpose()?;
        if self.json {
            print_json(&json!({ "forgotten": name }));
        } else {
            confirm(format_args!("forgotten"));
        }
        Ok(())
    }

    /// Sends a request, and yields the members of the answer.
    fn ask(&self, request: &Request) -> Result<impl Iterator<Item = Result<Member>> + use<>> {
        let port = self.port;
        let token = self.key.as_ref().map(|key| PROTOCOL.encode(&Request::Token(tokens(key)[0])));
        let connect = || {
            let address = (Ipv4Addr::LOCALHOST, port).into();
            let mut stream = TcpStream::connect_timeout(&address, PROTOCOL.timeout)?;
            if !matches!(request, Request::Watch) {
                stream.set_read_timeout(Some(PROTOCOL.timeout))?;
            }
            stream.write_all(&[token.unwrap_or_default(), PROTOCOL.encode(request)].concat())?;
            Ok(Channel::new(stream, Protocol { max_bytes: MAX_REPLY_BYTES, ..PROTOCOL }))
        };
        let mut channel = connect().map_err(|error: io::Error| {
            let hint = "`synod gossip join` starts one, and --port names another";
            Failure::new(
                Exit::Unreachable,
                format!("no member answers on port {port}: {error}; nothing was changed; {hint}"),
            )
        })?;
        let (exit, outcome) = match request {
            Request::Publish { .. } => (Exit::Unknown, "the fact may or may not have changed"),
            Request::Forget { .. } => (Exit::Unknown, "the member may or may not be forgotten"),
            Request::Members | Request::Watch | Request::Token(_) => {
                (Exit::Unreachable, "nothing was changed")
            }
        };
        Ok(std::iter::from_fn(move || match channel.receive_blocking() {
            Ok(Reply::Member(member)) => Some(Ok(member)),
            Ok(Reply::Done) => None,
            Ok(Reply::Refused(why)) => Some(Err(Failure::new(Exit::NotDone, why))),
            Err(_) => Some(Err(Failure::new(
                exit,
                format!(
                    "the process on port {port} stopped answering, or is not a member; {outcome}"
                ),
            ))),
        }))
    }
}
