//! The server that `import` reads from.

use std::time::Duration;

use percent_encoding::percent_decode_str;
use synod_cache_client::{Connection, reply};
use synod_cli::note;
use synod_error::{Context, ErrorMessage, bail};
use synod_tls::{Connector, Credential, Files, Tls};
use tokio::time::timeout;

use super::ImportArgs;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit of one round trip. The `DUMP` of a very large key takes seconds.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A parsed URL. Messages never quote the URL, which may hold a password.
pub(super) struct Address {
    server: String,
    pub database: Option<u64>,
    /// The arguments of `AUTH`.
    login: Vec<Vec<u8>>,
    connector: Connector,
}

impl Address {
    pub(super) fn parse(args: &ImportArgs) -> Result<Self, ErrorMessage> {
        let (scheme, rest) = args.url.trim().split_once("://").unwrap_or_default();
        let connector = match (scheme.to_ascii_lowercase().as_str(), &args.source_ca) {
            ("redis" | "valkey", None) => Connector::default(),
            ("redis" | "valkey", Some(_)) => bail!("--source-ca needs a URL with rediss://"),
            ("rediss" | "valkeys", None) => {
                bail!(
                    "rediss:// needs --source-ca; for a public authority, name the system's bundle of certificates"
                );
            }
            ("rediss" | "valkeys", Some(ca)) => {
                let files = Files {
                    own: args.source_cert.clone().zip(args.source_key.clone()),
                    ..Files::trusting(ca)
                };
                Connector::new(Tls::client(files).map_err(ErrorMessage::new)?)
            }
            _ => bail!("the source must be a URL such as redis://127.0.0.1:6379"),
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
        if server.is_empty() || rest.contains('?') {
            bail!("the source's URL needs a host, and takes no options after `?`");
        }
        let database = Some(database).filter(|text| !text.is_empty()).map(str::parse).transpose();

        let decode = |text| Vec::from_iter(percent_decode_str(text));
        let mut login = match (login.split_once(':'), &args.source_password_file) {
            (Some((_, password)), Some(_)) if !password.is_empty() => {
                bail!("the password is both in the URL and in --source-password-file")
            }
            (_, Some(file)) => {
                let text = std::fs::read_to_string(file)
                    .with_context(|| format!("cannot read {}", file.display()))?;
                vec![decode(login.trim_end_matches(':')), Credential::trimmed(&text).into()]
            }
            (Some((user, password)), None) => vec![decode(user), decode(password)],
            // `redis-cli` takes a single word for the password.
            (None, None) => vec![decode(login)],
        };
        login.retain(|word| !word.is_empty());
        let has_port = server.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']'));
        Ok(Self {
            server: if has_port { server.into() } else { format!("{server}:6379") },
            database: database.or(Err("the database in the source's URL must be a number"))?,
            login,
            connector,
        })
    }
}

/// A failed exchange with the source.
pub(super) enum SourceError {
    /// The source has refused the login, or the user lacks a permission.
    Denied(String),
    Other(String),
}

impl From<SourceError> for ErrorMessage {
    fn from(error: SourceError) -> Self {
        let (SourceError::Denied(why) | SourceError::Other(why)) = error;
        why.into()
    }
}

/// A single server, or a primary of a cluster.
pub(super) struct Source {
    server: String,
    connection: Connection,
    /// The databases that have keys.
    pub databases: Vec<u64>,
    /// The reply to `INFO` before the import.
    info: String,
}

/// The databases that a reply to `INFO` lists.
pub(super) fn databases(info: &str) -> Vec<u64> {
    info.lines()
        .filter_map(|line| line.strip_prefix("db")?.split_once(":keys=")?.0.parse().ok())
        .collect()
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// The reason why a server with this reply to `INFO` may not have all keys.
fn lacks_keys(info: &str) -> Option<&'static str> {
    let has = |name, value| field(info, name) == Some(value);
    if has("redis_mode", "sentinel") || has("server_mode", "sentinel") {
        Some("is a sentinel, which has no keys: name its primary")
    } else if has("loading", "1") || has("master_link_status", "down") {
        Some("is loading, or is a replica that has lost its primary")
    } else if has("cluster_state", "fail") {
        Some("belongs to a cluster that does not serve all slots")
    } else {
        None
    }
}

/// Whether a server may have taken writes between two replies to `INFO`.
fn may_have_changed(before: &str, after: &str) -> bool {
    // A save resets the count, and may hide writes. That counts as a change too.
    let names = ["rdb_changes_since_last_save", "rdb_last_save_time"];
    names.iter().any(|name| field(before, name) != field(after, name))
}

impl Source {
    /// Connects to the server, or to all primaries if it belongs to a cluster.
    pub(super) async fn connect_all(address: &Address) -> Result<Vec<Self>, SourceError> {
        let mut first = Self::connect(address, &address.server).await?;
        if field(&first.info, "cluster_enabled") != Some("1") {
            return Ok(vec![first]);
        }
        if let Some(why) = lacks_keys(&first.text(&["CLUSTER", "INFO"]).await?) {
            return Err(SourceError::Other(format!("the source {} {why}", address.server)));
        }
        let mut primaries = Vec::new();
        for line in first.text(&["CLUSTER", "NODES"]).await?.lines() {
            // The slots follow eight fields, and a node without slots has no keys to copy.
            if let [_, endpoint, flags, _, _, _, _, _, slots @ ..] =
                &Vec::from_iter(line.split(' '))[..]
                && !slots.is_empty()
            {
                if slots.iter().any(|slot| slot.starts_with('[')) {
                    let why = "slots of the source are moving between its nodes";
                    return Err(SourceError::Other(why.into()));
                }
                let server = if flags.contains("myself") {
                    &address.server
                } else {
                    endpoint.split('@').next().unwrap_or_default()
                };
                primaries.push(Self::connect(address, server).await?);
            }
        }
        Ok(primaries)
    }

    async fn connect(address: &Address, server: &str) -> Result<Self, SourceError> {
        let opened = timeout(CONNECT_TIMEOUT, Connection::open(&address.connector, server)).await;
        let connection = opened.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|why| {
            SourceError::Other(format!("cannot reach the source {server}: {why}"))
        })?;
        let mut source =
            Self { server: server.into(), connection, databases: Vec::new(), info: String::new() };
        if !address.login.is_empty() {
            source.pipeline(&[[&[b"AUTH".to_vec()], &address.login[..]].concat()]).await?;
        }
        source.info = source.text(&["INFO"]).await?;
        source.databases = databases(&source.info);
        if let Some(why) = lacks_keys(&source.info) {
            return Err(SourceError::Other(format!("the source {server} {why}")));
        }
        if field(&source.info, "number_of_libraries").is_some_and(|count| count != "0") {
            note!("warning: the source {server} has functions, which are not copied");
        }
        Ok(source)
    }

    /// Runs commands, none of which may fail.
    pub(super) async fn pipeline(
        &mut self,
        commands: &[Vec<impl AsRef<[u8]>>],
    ) -> Result<Vec<Vec<u8>>, SourceError> {
        let exchanged = timeout(TIMEOUT, self.connection.pipeline(commands)).await;
        let failed = |why: &dyn std::fmt::Display| format!("the source {}: {why}", self.server);
        let replies = exchanged
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
            .map_err(|why| SourceError::Other(failed(&why)))?;
        let Some(error) = replies.iter().find_map(|reply| reply::error(reply)) else {
            return Ok(replies);
        };

        // The first word of an error reply is its code in the protocol.
        let error = String::from_utf8_lossy(error);
        Err(match error.split(' ').next() {
            Some("NOAUTH" | "WRONGPASS" | "NOPERM") => SourceError::Denied(failed(&error)),
            _ => SourceError::Other(failed(&error)),
        })
    }

    async fn text(&mut self, args: &[&str]) -> Result<String, SourceError> {
        let replies = self.pipeline(&[args.to_vec()]).await?;
        Ok(String::from_utf8_lossy(reply::bulk(&replies[0]).unwrap_or_default()).into_owned())
    }

    /// The `RESTORE` commands for those of the keys that still exist.
    pub(super) async fn dump(&mut self, keys: &[&[u8]]) -> Result<Vec<Vec<Vec<u8>>>, ErrorMessage> {
        let commands = Vec::from_iter(
            keys.iter().flat_map(|key| [vec![&b"DUMP"[..], key], vec![b"PTTL", key]]),
        );
        let replies = self.pipeline(&commands).await?;
        let restores = keys.iter().zip(replies.as_chunks().0).filter_map(|(key, [value, ttl])| {
            // `PTTL` returns -1 for a key that never expires, and `RESTORE` takes 0 for that.
            let ttl_ms = match reply::integer(ttl)? {
                -1 => 0,
                ttl_ms @ 1.. => ttl_ms,
                _ => return None,
            };
            // `SCAN` may return a key twice.
            Some(
                [b"RESTORE", *key, ttl_ms.to_string().as_bytes(), reply::bulk(value)?, b"REPLACE"]
                    .map(Vec::from)
                    .into(),
            )
        });
        Ok(restores.collect())
    }

    /// Whether the source has taken writes since the connection was made.
    pub(super) async fn has_changed(&mut self) -> Result<bool, ErrorMessage> {
        let after = self.text(&["INFO"]).await?;
        if field(&after, "rdb_changes_since_last_save").is_none() {
            note!(
                "warning: the source {} does not report whether it was written during the import",
                self.server
            );
        }
        Ok(may_have_changed(&self.info, &after))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_may_lack_keys_is_refused() {
        for (info, is_refused) in [
            ("redis_mode:standalone\r\nloading:0\r\nmaster_link_status:up\r\n", false),
            ("redis_mode:sentinel\r\n", true),
            ("server_mode:sentinel\r\n", true),
            ("loading:1\r\n", true),
            ("master_link_status:down\r\n", true),
            ("cluster_state:fail\r\n", true),
        ] {
            assert_eq!(lacks_keys(info).is_some(), is_refused, "{info}");
        }
    }

    #[test]
    fn a_save_does_not_hide_writes() {
        let info = |count, time| {
            format!("rdb_changes_since_last_save:{count}\r\nrdb_last_save_time:{time}\r\n")
        };
        for (after, has_changed) in [(info(0, 1), false), (info(1, 1), true), (info(0, 2), true)] {
            assert_eq!(may_have_changed(&info(0, 1), &after), has_changed, "{after}");
        }
    }
}
