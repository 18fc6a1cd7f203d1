//! The servers on both sides of a move, and their replies to `INFO`.

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, Instant};

use synod_cli::note;
use synod_redis_client::{Client, Connection, Outcome, reply};
use synod_tls::Connector;
use tokio::time::{sleep, timeout};

use super::DATABASES;
use super::args::Address;
use super::link::{Error, Link, Result, text};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a server may take to listen, if it was started just before the command.
const START_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The number of databases that are searched for keys if `INFO` lists none.
const MAX_PROBED_DATABASES: u64 = 256;

/// This machine's clock, in milliseconds since 1970.
pub(super) fn now_ms() -> i64 {
    synod_io::clock::now().as_millis() as i64
}

#[derive(Default)]
pub(super) struct Info(pub String);

impl Info {
    pub(super) fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    /// A number, or 0 if the server does not report it.
    pub(super) fn number(&self, name: &str) -> u64 {
        self.field(name).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    /// The major and minor number of a version.
    pub(super) fn version(&self, name: &str) -> (u32, u32) {
        let mut numbers = self.field(name).unwrap_or_default().split('.').flat_map(str::parse);
        (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
    }

    /// The databases that are listed with keys. The list may be incomplete.
    pub(super) fn databases(&self) -> impl Iterator<Item = u64> {
        self.0
            .lines()
            .filter_map(|line| line.strip_prefix("db")?.split_once(":keys=")?.0.parse().ok())
    }

    /// A figure in a line such as `db0:keys=5,expires=1`.
    pub(super) fn figure(&self, line: &str, name: &str) -> u64 {
        let mut figures = self.field(line).unwrap_or_default().split(',');
        figures
            .find_map(|figure| figure.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
            .unwrap_or(0)
    }

    /// The facts in a reply to `HELLO`, under their names in `INFO`.
    fn from_hello(hello: &[u8]) -> Self {
        let words = Vec::from_iter(reply::elements(hello).map(text));
        let [name, version, mode] = ["server", "version", "mode"].map(|field| {
            let pair = words.as_chunks::<2>().0.iter().find(|pair| pair[0] == field);
            pair.map_or("", |pair| pair[1].as_str())
        });
        // Every Valkey reads the payloads of Redis 7.2, and none reads later ones.
        let compatible = if name == "valkey" { "7.2" } else { version };
        Self(format!(
            "redis_version:{compatible}\n{name}_version:{version}\nserver_name:{name}\nredis_mode:{mode}\ncluster_enabled:{}",
            u8::from(mode == "cluster")
        ))
    }

    /// The reason why the server may not have all keys.
    fn lacks_keys(&self) -> Option<&'static str> {
        let has = |name, value| self.field(name) == Some(value);
        if has("redis_mode", "sentinel") || has("server_mode", "sentinel") {
            Some("is a sentinel, which has no keys: name its primary")
        } else if has("master_link_status", "down") {
            Some("is a replica that has lost its primary")
        } else if has("cluster_state", "fail") {
            Some("belongs to a cluster that does not serve all slots")
        } else {
            None
        }
    }

    /// Whether the server may have taken writes since `before`. `None` if it does not count them.
    pub(super) fn may_have_changed(&self, before: &Self) -> Option<bool> {
        // A save resets the count, and may hide writes. That counts as a change too.
        let names = ["rdb_changes_since_last_save", "rdb_last_save_time"];
        self.field(names[0])?;
        Some(names.iter().any(|name| self.field(name) != before.field(name)))
    }
}

/// The way to log in at a server.
#[derive(Clone, Copy)]
pub(super) enum Route<'a> {
    Url(&'a Address),
    Cluster(&'a Client),
}

/// A single server, a primary of a Redis Cluster, or a node of synod.
pub(super) struct Server<'a> {
    /// `source` or `target`.
    role: &'static str,
    address: String,
    route: Route<'a>,
    /// The reply to `INFO` before the move.
    pub info: Info,
    pub refuses_info: bool,
    /// The databases that had keys before the move.
    pub filled: BTreeSet<u64>,
    /// The version of Redis that the server is compatible with.
    pub version: (u32, u32),
    pub is_cluster: bool,
    /// The lead of the server's clock over this machine's. `None` if it does not report its time.
    pub clock_offset_ms: Option<i64>,
}

impl fmt::Display for Server<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the {} {}", self.role, self.address)
    }
}

impl<'a> Server<'a> {
    pub(super) async fn open(role: &'static str, address: &str, route: Route<'a>) -> Result<Self> {
        let mut server = Self {
            role,
            address: address.into(),
            route,
            info: Info::default(),
            refuses_info: false,
            filled: BTreeSet::new(),
            version: (0, 0),
            is_cluster: false,
            clock_offset_ms: None,
        };
        let mut info = server.info_after_loading().await?;
        server.refuses_info = info.0.is_empty();
        let mut link = Link::new(&server, 0);
        if server.refuses_info {
            // No ACL rule can refuse `HELLO`.
            info = Info::from_hello(&link.ask("HELLO 2").await?.unwrap_or_default());
        }
        if let Some(why) = info.lacks_keys() {
            return Err(Error::Failed(format!("{server} {why}")));
        }

        // The server reads its clock at some time during a round trip. The smallest offset that fits
        // all samples is taken, so that dates stay exact between clocks that agree.
        let mut offsets_ms = i64::MIN..=i64::MAX;
        let has_time = info.field("server_time_usec").is_some();
        for _ in 0..if has_time { 5 } else { 0 } {
            let sent_ms = now_ms();
            let sample = Info(text(&link.call(&[b"INFO", b"server"]).await?));
            let time_ms = (sample.number("server_time_usec") / 1000) as i64;
            offsets_ms = (time_ms - now_ms()).max(*offsets_ms.start())
                ..=(time_ms - sent_ms + 1).min(*offsets_ms.end());
        }

        server.clock_offset_ms =
            has_time.then(|| 0.max(*offsets_ms.start()).min(*offsets_ms.end()));
        server.version = info.version("redis_version");
        server.is_cluster = info.field("cluster_enabled") == Some("1");
        server.filled = server.find_databases(&info).await?;
        server.info = info;
        Ok(server)
    }

    /// Waits while the server starts and loads its file.
    async fn info_after_loading(&self) -> Result<Info> {
        let started = Instant::now();
        let mut is_reported = false;
        loop {
            match self.fresh_info().await {
                Ok(info) if info.field("loading") == Some("1") => {
                    if !std::mem::replace(&mut is_reported, true) {
                        note!("waiting until {self} has loaded its keys");
                    }
                }
                Err(Error::Failed(_))
                    if matches!(self.route, Route::Url(_)) && started.elapsed() < START_TIMEOUT => {
                }
                result => return result,
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// The databases that have keys. Only `SCAN` proves that one is empty: a proxy may hide the
    /// list in `INFO`, and the sharded cache does not count shards that are down.
    pub(super) async fn find_databases(&self, info: &Info) -> Result<BTreeSet<u64>> {
        let mut filled = BTreeSet::from_iter(info.databases());
        if let Route::Url(&Address { database: Some(database), .. }) = self.route {
            filled.extend(Link::new(self, database).first_key().await?.map(|_| database));
            return Ok(filled);
        }

        let mut link = Link::new(self, 0);
        for database in 0..if filled.is_empty() { MAX_PROBED_DATABASES } else { DATABASES } {
            if filled.contains(&database) {
                continue;
            }
            // A server refuses the first number beyond its databases.
            if !link.select(database).await? {
                break;
            }
            filled.extend(link.first_key().await?.map(|_| database));
        }
        Ok(filled)
    }

    pub(super) fn has_field_lifetimes(&self) -> bool {
        self.version >= (7, 4) || self.info.version("valkey_version") >= (9, 0)
    }

    /// The server itself, or all primaries if it belongs to a Redis Cluster.
    pub(super) async fn primaries(self) -> Result<Vec<Self>> {
        if !self.is_cluster {
            return Ok(vec![self]);
        }
        let mut link = Link::new(&self, 0);
        if let Some(why) = Info(text(&link.call(&[b"CLUSTER", b"INFO"]).await?)).lacks_keys() {
            return Err(Error::Failed(format!("{self} {why}")));
        }
        let mut primaries = Vec::new();
        for line in text(&link.call(&[b"CLUSTER", b"NODES"]).await?).lines() {
            // The slots follow eight fields, and a node without slots has no keys to copy.
            if let [_, endpoint, flags, _, _, _, _, _, slots @ ..] =
                &Vec::from_iter(line.split(' '))[..]
                && !slots.is_empty()
            {
                if slots.iter().any(|slot| slot.starts_with('[')) {
                    let why = "slots of the source are moving between its nodes";
                    return Err(Error::Failed(why.into()));
                }
                let address = if flags.contains("myself") {
                    &self.address
                } else {
                    endpoint.split('@').next().unwrap_or_default()
                };
                primaries.push(Self::open(self.role, address, self.route).await?);
            }
        }
        if primaries.is_empty() {
            return Err(Error::Failed(format!("{self} lists no node with slots")));
        }
        Ok(primaries)
    }

    pub(super) fn is_synod(&self) -> bool {
        self.info.field("server_name") == Some("synod")
    }

    fn connector(&self) -> Connector {
        match self.route {
            Route::Url(address) => address.connector.clone(),
            Route::Cluster(_) => Connector::current(),
        }
    }

    pub(super) fn has_tls(&self) -> bool {
        self.connector().tls().is_some()
    }

    /// Whether a client needs a password or a certificate.
    pub(super) async fn needs_login(&self) -> Result<bool> {
        match self.route {
            Route::Url(address) if address.has_certificate => return Ok(true),
            Route::Cluster(_) if self.has_tls() => return Ok(true),
            _ => {}
        }
        let probe = async {
            Connection::open(&self.connector(), &self.address).await?.call(&[b"PING"]).await
        };
        let reply =
            timeout(CONNECT_TIMEOUT, probe).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        Ok(reply::error(&reply.map_err(|why| self.unreachable(why))?).is_some())
    }

    fn unreachable(&self, why: impl fmt::Display) -> Error {
        Error::Failed(format!("cannot reach {self}: {why}"))
    }

    /// Connects, logs in, and selects the database.
    pub(super) async fn connect(&self, database: u64) -> Result<Connection> {
        let attempt = async {
            let mut greeting = Vec::new();
            let mut connection = match self.route {
                Route::Url(address) => {
                    if !address.login.is_empty() {
                        greeting.push([&[b"AUTH".to_vec()], &address.login[..]].concat());
                    }
                    let opened = Connection::open(&address.connector, &self.address).await;
                    opened.map_err(|why| self.unreachable(why))?
                }
                Route::Cluster(client) => {
                    client.open(&self.address).await.map_err(|error| match error.outcome {
                        Outcome::Denied => Error::Denied(error.to_string()),
                        _ => self.unreachable(error.reason),
                    })?
                }
            };

            // A cluster has only database 0, and refuses to select it.
            if database > 0 {
                greeting.push(vec![b"SELECT".to_vec(), database.to_string().into()]);
            }
            let replies =
                connection.pipeline(&greeting).await.map_err(|why| self.unreachable(why))?;
            for reply in replies {
                // Every key needs these two commands, so a refusal does not concern one key.
                self.check(&reply).map_err(|error| match error {
                    Error::Refused(why) => Error::Failed(why),
                    other => other,
                })?;
            }
            Ok(connection)
        };
        timeout(CONNECT_TIMEOUT, attempt).await.map_err(|elapsed| self.unreachable(elapsed))?
    }

    /// Fails if the reply is an error.
    pub(super) fn check(&self, reply: &[u8]) -> Result<()> {
        if !reply.starts_with(b"-") {
            return Ok(());
        }
        // The first word of an error reply is its code in the protocol.
        let error = String::from_utf8_lossy(reply::error(reply).unwrap_or_default());
        let why = format!("{self}: {error}");
        Err(match error.split(' ').next() {
            Some("NOAUTH" | "WRONGPASS" | "NOPERM") => Error::Denied(why),
            Some("ERR" | "WRONGTYPE" | "NOGROUP") => Error::Refused(why),
            Some("OOM") => Error::Failed(format!(
                "{self} is full and needs more memory, such as a higher maxmemory ({error})"
            )),
            _ => Error::Failed(why),
        })
    }

    /// The reply to `INFO`. Empty if the server refuses the command.
    pub(super) async fn fresh_info(&self) -> Result<Info> {
        Ok(Info(text(&Link::new(self, 0).ask("INFO").await?.unwrap_or_default())))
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
            ("master_link_status:down\r\n", true),
            ("cluster_state:fail\r\n", true),
        ] {
            assert_eq!(Info(info.into()).lacks_keys().is_some(), is_refused, "{info}");
        }
    }

    #[test]
    fn a_save_does_not_hide_writes() {
        let info = |count, time| {
            Info(format!("rdb_changes_since_last_save:{count}\r\nrdb_last_save_time:{time}\r\n"))
        };
        for (after, has_changed) in [(info(0, 1), false), (info(1, 1), true), (info(0, 2), true)] {
            assert_eq!(after.may_have_changed(&info(0, 1)), Some(has_changed), "{}", after.0);
        }
    }
}
