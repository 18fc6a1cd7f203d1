//! The listeners that etcd's flags describe.
//!
//! Client URLs and metrics URLs belong to the etcd API alone. synod's own protocols have no listener:
//! the peer port passes their connections on.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use synod_cli::output::cannot_start;
use synod_cluster::listening::Listening;
use synod_error::{Context, ErrorMessage, bail, message};
use synod_http::HttpServer;
use synod_kv_etcd::{Admission, Listener, Offer, Options};
use synod_runtime::{Reserved, Resolver};
use synod_tls::{Connector, Tls};
use tokio::sync::Notify;

use super::NodeParts;
use super::flags::{Flags, Url};
use super::members::Members;
use super::peer_address::AddressCheck;
use super::tls;
pub(super) use super::tls::for_peers as peer_tls;

/// Interval between reloads of the peer certificates.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Network {
    pub(super) advertised: Vec<Url>,
    pub(super) admission: Admission,
    listeners: Vec<Listener>,
    peers: Vec<Reserved>,
    client_tls: Option<Tls>,
    peer_tls: Option<Tls>,
    address_check: Option<AddressCheck>,
    peers_trust_clients: bool,
}

impl Network {
    /// Loads the certificates, and takes the addresses.
    pub(super) fn open(flags: &Flags, members: &Members) -> Result<Self, ErrorMessage> {
        let peer_url = &members.own().peer_url;
        let local = |port| vec![Url { is_https: false, address: format!("localhost:{port}") }];
        let clients = flags.urls("listen-client-urls")?;
        let advertised = flags.urls("advertise-client-urls")?;
        // etcd applies this rule to flags, and not to a file.
        if clients.is_some() && advertised.is_none() && flags.text("config-file").is_none() {
            bail!("--listen-client-urls needs --advertise-client-urls");
        }
        let peer_urls = flags.urls("listen-peer-urls")?.unwrap_or(local(2380));
        if peer_urls.iter().any(|url| url.is_https != peer_url.is_https) {
            bail!("--listen-peer-urls must have the scheme of {peer_url}");
        }

        // With URLs of their own for HTTP, the client URLs serve only gRPC.
        let http = flags.urls("listen-client-http-urls")?.unwrap_or_default();
        let offer = if http.is_empty() { Offer::Everything } else { Offer::Grpc };
        let metrics = flags.urls("listen-metrics-urls")?.unwrap_or_default();
        let wanted = [
            ("listen-client-urls", clients.unwrap_or(local(2379)), offer),
            ("listen-client-http-urls", http, Offer::Http),
            ("listen-metrics-urls", metrics, Offer::Monitoring),
        ];
        let has_https = wanted.iter().flat_map(|(_, urls, _)| urls).any(|url| url.is_https);
        let (client_tls, admission) = tls::for_clients(flags, has_https)?;
        let peer_tls = peer_tls(flags, peer_url.is_https)?;

        let mut listeners = Vec::new();
        for (flag, urls, offer) in &wanted {
            listeners.extend(listen(flag, urls, *offer)?);
        }
        if admission >= Admission::Certificate && listeners.iter().any(serves_keys_in_plain) {
            tracing::warn!("client URLs with http serve callers without a certificate, as in etcd");
        }
        let peers = reserve("listen-peer-urls", &peer_urls)?;
        Ok(Self {
            advertised: advertised.unwrap_or(local(2379)),
            admission,
            listeners,
            peers: peers.into_iter().map(|(reserved, _)| reserved).collect(),
            client_tls,
            peer_tls,
            address_check: AddressCheck::of(flags, members),
            peers_trust_clients: tls::peers_trust_clients(flags),
        })
    }

    pub(super) fn into_parts(self, mut options: Options) -> NodeParts {
        let Self { admission, peers, client_tls, peer_tls, .. } = self;
        let removed = Arc::new(Notify::new());
        options.listeners = self.listeners;
        options.peers_trust_clients = self.peers_trust_clients;
        options.on_removal = Some(removed.clone());

        // Only the peer port applies the connector's check. As in etcd, clients may call from anywhere.
        let connector = peer_tls.clone().map(Connector::new);
        let connector = match self.address_check {
            Some(check) => connector.map(|connector| check.add_to(connector)),
            None => connector,
        };
        let secure = move |http: &HttpServer| {
            let security = http.security();
            security.ports().open_peer_port();
            // A peer port without TLS must not bypass the certificates that clients need.
            if admission >= Admission::Certificate {
                security.close_keys();
            }
            if admission == Admission::Certificate {
                security.ignore_certificate_names();
            }
            if let Some(tls) = peer_tls {
                security.close_administration();
                tokio::spawn(reload(tls));
            }
            client_tls.map_or(Ok(()), |tls| http.secure(tls)).map_err(|error| cannot_start(&error))
        };
        NodeParts {
            listening: Listening { clients: Vec::new(), peers, http: Vec::new() },
            connector,
            secure: Box::new(secure),
            removed,
            options,
        }
    }
}

fn serves_keys_in_plain(listener: &Listener) -> bool {
    listener.allows_plain && listener.offer != Offer::Monitoring
}

async fn reload(tls: Tls) {
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        match tls.refresh() {
            Some(Ok(())) => tracing::info!("the peer certificates have changed, and are in use"),
            Some(Err(error)) => tracing::warn!(
                "the peer certificates have changed, and the old ones stay in use: {error}"
            ),
            None => {}
        }
    }
}

/// Listens at these URLs. As with etcd, clients wait in the backlog while the member starts.
fn listen(flag: &str, urls: &[Url], offer: Offer) -> Result<Vec<Listener>, ErrorMessage> {
    let open = |(reserved, urls): (Reserved, Vec<&Url>)| {
        let address = reserved.address();
        let socket = reserved.listen();
        let socket = socket.with_context(|| format!("cannot listen on {address} (--{flag})"))?;
        tracing::info!(flag, %address, "listening");

        let mut listener = Listener::new(socket, offer);
        listener.allows_plain = urls.iter().any(|url| !url.is_https);
        listener.allows_tls = urls.iter().any(|url| url.is_https);
        Ok(listener)
    };
    reserve(flag, urls)?.into_iter().map(open).collect()
}

/// Reserves every address of these URLs that this host has. Returns each with the URLs that name it.
fn reserve<'a>(flag: &str, urls: &'a [Url]) -> Result<Vec<(Reserved, Vec<&'a Url>)>, ErrorMessage> {
    let mut reserved: Vec<(Reserved, Vec<&Url>)> = Vec::new();
    for url in urls {
        let failed =
            |why: &dyn std::fmt::Display| message!("cannot listen on {url} (--{flag}): {why}");
        let addresses: Vec<SocketAddr> =
            Resolver::default().find(&url.address).map_err(|error| failed(&error))?;
        for address in addresses {
            // One address may have both schemes, or two names.
            if let Some((_, urls)) = reserved.iter_mut().find(|(own, _)| own.address() == address) {
                urls.push(url);
                continue;
            }
            match Reserved::take(address) {
                Ok(taken) => reserved.push((taken, vec![url])),
                Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {}
                Err(error) => return Err(failed(&error)),
            }
        }
        if !reserved.iter().any(|(_, urls)| urls.contains(&url)) {
            return Err(failed(&"this host does not have that address"));
        }
    }
    Ok(reserved)
}
