//! The ports at which a task with an identity reaches Redis, S3 and etcd.
//!
//! ```text
//!  task ── plain, with its login ──▶ 127.0.0.1:PORT ── TLS ──▶ a member that is ready
//! ```
//!
//! A program reads its variables once, and most clients take one address. These ports stay the same
//! while members fail or are replaced, and while the authority is rotated. They live in the container's
//! first process, so they outlast the agent. They add no right: the nodes check the task's own login.

use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::select_ok;
use serde::{Deserialize, Serialize};
use socket2::SockRef;
use synod_http::AnnouncedPort;
use synod_io::sync::lock;
use synod_net::http::{Client, Request, Timeouts};
use synod_net::tcp::{probe_when_idle, set_delivery_timeout};
use synod_tasks_client::app_task::Login;
use synod_tls::address::host;
use synod_tls::{Connector, Credential, Files, Stream, Tls};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};

use crate::Placement;
use crate::logs::Log;
use crate::uplink::KnownMasters;

/// Maximum connections at each port. Further ones wait.
const MAX_CONNECTIONS: usize = 1_024;
const MAX_ANSWER_BYTES: usize = 1 << 20;
/// Time after which the next member is asked beside those that have not answered yet.
const NEXT_ATTEMPT: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(2);
/// Delay of a member that is not ready. It may still serve this port, so it is the last choice.
const UNREADY_DELAY: Duration = Duration::from_secs(1);
/// Time for which new connections go to the chosen member, unless it fails.
const CHOICE_LIFETIME: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Time for which a connection waits while no member serves.
const HOLD: Duration = Duration::from_secs(15);
/// Silence of a member that ends its connections. A machine without power closes none, and a client
/// that blocks without a timeout, as RQ's workers do, would wait for minutes.
const SILENCE: Duration = Duration::from_secs(20);

/// The agent's instructions for a task with an identity. It has no `Debug`, because of the login.
#[derive(Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) user: String,
    pub(crate) login: Login,
    /// The agent's file of authorities, which is kept up to date.
    pub(crate) authorities: PathBuf,
    pub(crate) placement: Placement,
}

/// A node's entry in `/members`. Only that of the answering node has ports.
#[derive(Deserialize)]
struct Member {
    #[serde(default)]
    ports: Vec<AnnouncedPort>,
}

/// Opens the ports, and returns the task's variables. Failures to reach a member go to the `log`.
pub(super) async fn open(
    identity: Identity,
    log: impl Fn() -> Log,
) -> io::Result<Vec<(&'static str, String)>> {
    let Identity { user, login, authorities, placement } = identity;
    let Login { token, access_key, secret_key } = login;
    let tls = Tls::client(Files::trusting(authorities))?;
    let connector = Connector::new(tls).with(Credential::Token(token.clone()));
    let open = async |service, port_name| {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let port = Arc::new(Port {
            service,
            port_name,
            connector: connector.clone(),
            placement: placement.clone(),
            chosen: tokio::sync::Mutex::default(),
            log: log(),
            last_failure: Mutex::default(),
        });
        let forward = move |client| port.clone().forward(client);
        synod_io::task::spawn(synod_net::serve(listener, MAX_CONNECTIONS, forward));
        io::Result::Ok(address)
    };

    let redis = format!("redis://:{token}@{}", open("redis", Some("redis client")).await?);
    let s3 = format!("http://{}", open("s3", Some("s3 client")).await?);
    let etcd = format!("http://{}", open("etcd", None).await?);
    Ok(vec![
        ("REDIS_URL", redis.clone()),
        ("RQ_REDIS_URL", redis.clone()),
        ("CELERY_BROKER_URL", redis),
        ("AWS_ENDPOINT_URL", s3),
        ("AWS_ACCESS_KEY_ID", access_key),
        ("AWS_SECRET_ACCESS_KEY", secret_key),
        // Python reads the first name, and the libraries for Go and JavaScript the second.
        ("AWS_DEFAULT_REGION", "us-east-1".into()),
        ("AWS_REGION", "us-east-1".into()),
        ("ETCDCTL_ENDPOINTS", etcd),
        ("ETCDCTL_USER", user),
        ("ETCDCTL_PASSWORD", token),
    ])
}

/// The local port of one service.
struct Port {
    service: &'static str,
    /// The name under which members announce the service's port; `None` if it shares their HTTP port.
    port_name: Option<&'static str>,
    connector: Connector,
    placement: Placement,
    /// The service's address at the chosen member, with the time of the choice.
    chosen: tokio::sync::Mutex<Option<(String, Instant)>>,
    log: Log,
    last_failure: Mutex<Option<String>>,
}

impl Port {
    async fn forward(self: Arc<Self>, mut client: TcpStream) {
        let mut why = "no member answers".to_owned();
        let connect = async {
            loop {
                match self.connect().await {
                    Ok(member) => return member,
                    Err(error) => why = error.to_string(),
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        let Ok(mut member) = timeout(HOLD, connect).await else { return self.report(why) };
        *lock(&self.last_failure) = None;

        // The calls below fail only if a peer has already disconnected. The task's client reports that,
        // and any later break, because the messages of all three protocols have a length.
        client.set_nodelay(true).ok();
        probe_when_idle(&SockRef::from(member.socket()), SILENCE).ok();
        set_delivery_timeout(&SockRef::from(member.socket()), SILENCE).ok();
        copy_bidirectional(&mut client, &mut member).await.ok();
    }

    /// Writes a new reason to the task's log. Its client sees only a closed connection.
    fn report(&self, why: String) {
        let line = format!("the task cannot reach {}: {why}", self.service);
        if lock(&self.last_failure).replace(why.clone()) != Some(why) {
            self.log.note(&line).ok();
        }
    }

    async fn connect(&self) -> io::Result<Stream> {
        let address = self.choose().await?;
        let connected = timeout(TIMEOUT, self.connector.connect(&address)).await;
        let connected = connected.unwrap_or_else(|elapsed| Err(elapsed.into()));
        if connected.is_err() {
            self.chosen.lock().await.take_if(|(chosen, _)| *chosen == address);
        }
        connected
    }

    /// The service's address at a member. Connections that arrive together share one search.
    async fn choose(&self) -> io::Result<String> {
        let mut chosen = self.chosen.lock().await;
        if let Some((address, _)) = chosen.as_ref().filter(|(_, at)| at.elapsed() < CHOICE_LIFETIME)
        {
            return Ok(address.clone());
        }

        // The machine's own node comes first: no power cut takes that node and leaves the task.
        let mut members = KnownMasters::load(&self.placement).addresses();
        members.sort_by_key(|member| Some(host(member)) != self.placement.host.as_deref());
        let attempts = (0..).zip(&members).map(|(turn, member)| {
            Box::pin(async move {
                sleep(NEXT_ATTEMPT * turn).await;
                self.address_at(member).await
            })
        });
        let first = select_ok(attempts);
        let (address, _) = first.await?;
        *chosen = Some((address.clone(), Instant::now()));
        Ok(address)
    }

    /// Asks a member for the service's address. An answer also shows that it knows a new login.
    async fn address_at(&self, member: &str) -> io::Result<String> {
        let client = Client::new(self.connector.clone(), Timeouts::new(TIMEOUT, TIMEOUT));
        let listed = client.send(member, &Request::get("/members")).await?.success().await?;
        let listed: Vec<Member> = serde_json::from_slice(&listed.bytes(MAX_ANSWER_BYTES).await?)?;
        let mut ports = listed.into_iter().flat_map(|member| member.ports);
        let address = match self.port_name {
            Some(name) => ports.find(|port| port.name == name).map(|port| port.address),
            None => Some(member.to_owned()),
        };
        let address =
            address.ok_or_else(|| io::Error::other(format!("{member} does not host it")))?;

        if !client.send(member, &Request::get("/readyz")).await?.status().is_success() {
            sleep(UNREADY_DELAY).await;
        }
        Ok(address)
    }
}
