//! The listeners and the certificates that etcd's flags describe.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use synod_cli::output::cannot_start;
use synod_cluster::listening::Listening;
use synod_http::{ClientPorts, HttpServer};
use synod_kv_etcd::{Admission, Options};
use synod_runtime::{Reserved, Resolver};
use synod_tls::{Connector, Files, Mode, Tls};

use super::flags::{Flags, Url};
use crate::commands::node::Overrides;

/// Interval between reloads of the peer certificates.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Network {
    /// The URLs advertised to clients.
    pub(super) advertised: Vec<Url>,
    pub(super) admission: Admission,
    listening: Listening,
    client_tls: Option<Tls>,
    peer_tls: Option<Tls>,
}

impl Network {
    /// Loads the certificates, and reserves the addresses.
    pub(super) fn open(flags: &Flags, peer_url: &Url) -> Result<Self, String> {
        let local = |port| vec![Url { is_https: false, address: format!("localhost:{port}") }];
        let (clients, advertised) =
            match (flags.urls("listen-client-urls")?, flags.urls("advertise-client-urls")?) {
                (Some(_), None) => {
                    return Err("--listen-client-urls needs --advertise-client-urls".into());
                }
                (listen, advertised) => {
                    (listen.unwrap_or(local(2379)), advertised.unwrap_or(local(2379)))
                }
            };
        let peers = flags.urls("listen-peer-urls")?.unwrap_or(local(2380));
        if peers.iter().any(|url| url.is_https != peer_url.is_https) {
            return Err(format!("--listen-peer-urls must have the scheme of {peer_url}"));
        }
        if clients.iter().any(|url| url.is_https != clients[0].is_https) {
            return Err("--listen-client-urls mixes http and https, which is not supported".into());
        }
        let (client_tls, admission) = client_tls(flags, clients[0].is_https)?;
        let peer_tls = peer_tls(flags, peer_url.is_https)?;
        warn_of_shared_authority(flags);

        // The node's HTTP server needs a listener, even if it is reached through the peer port.
        let any_port = vec![Url { is_https: false, address: "127.0.0.1:0".into() }];
        let metrics = flags.urls("listen-metrics-urls")?.unwrap_or(any_port);
        let http = reserve("listen-metrics-urls", &metrics)?;
        let is_public = http.iter().any(|reserved| !reserved.address().ip().is_loopback());
        if metrics.iter().any(|url| url.is_https) && client_tls.is_none() {
            return Err("--listen-metrics-urls may be https only if --listen-client-urls is".into());
        }
        if is_public && (admission < Admission::Certificate || peer_tls.is_none()) {
            return Err(
                "--listen-metrics-urls also serves synod's other HTTP routes, so it must be on \
                        loopback unless clients and peers need certificates"
                    .into(),
            );
        }
        let clients = reserve("listen-client-urls", &clients)?;
        let listening = Listening { clients, peers: reserve("listen-peer-urls", &peers)?, http };
        Ok(Self { advertised, admission, listening, client_tls, peer_tls })
    }

    pub(super) fn into_overrides(self, options: Options) -> Overrides {
        let Self { admission, listening, client_tls, peer_tls, .. } = self;
        let connector = peer_tls.clone().map(Connector::new);
        let mut client_ports = ClientPorts::default();
        client_ports.addresses = listening.clients.iter().map(Reserved::address).collect();
        client_ports.needs_tls = admission >= Admission::Tls;
        client_ports.needs_certificate = admission >= Admission::Certificate;
        let secure = move |http: &HttpServer| {
            let security = http.security();
            security.ports().open_peer_port();
            security.restrict(client_ports);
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
        Overrides {
            listening: Some(listening),
            connector,
            secure: Some(Box::new(secure)),
            etcd: Some(options),
        }
    }
}

fn warn_of_shared_authority(flags: &Flags) {
    let [clients, peers] = ["trusted-ca-file", "peer-trusted-ca-file"]
        .map(|name| flags.text(name).and_then(|path| std::fs::read(path).ok()));
    if clients.is_some() && clients == peers {
        tracing::warn!(
            "clients and peers have the same authority, so every client certificate has all \
             permissions at the peer port; give the peers their own, or keep clients from that port"
        );
    }
}

async fn reload(tls: Tls) {
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        if let Some(Err(error)) = tls.refresh() {
            tracing::warn!(
                "the peer certificates have changed, and the old ones stay in use: {error}"
            );
        }
    }
}

fn client_tls(flags: &Flags, is_https: bool) -> Result<(Option<Tls>, Admission), String> {
    // As in etcd, naming an authority makes client certificates mandatory.
    let admission = match (flags.is_on("client-cert-auth"), flags.text("trusted-ca-file")) {
        (true, None) => return Err("--client-cert-auth needs --trusted-ca-file".into()),
        (true, Some(_)) => Admission::CertificateAsUser,
        (false, Some(_)) => Admission::Certificate,
        (false, None) => Admission::Tls,
    };
    let names = ["cert-file", "key-file", "trusted-ca-file", "client-crl-file"];
    let Some(files) = files(flags, names, is_https)? else { return Ok((None, Admission::Any)) };
    // Probes use plain connections. Every request that has a caller is refused on those.
    let tls = Tls::server(files, Mode::Accept, admission >= Admission::Certificate);
    Ok((Some(tls.map_err(|error| error.to_string())?), admission))
}

pub(super) fn peer_tls(flags: &Flags, is_https: bool) -> Result<Option<Tls>, String> {
    let names = ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "peer-crl-file"];
    if (is_https || flags.is_on("peer-client-cert-auth")) && flags.text(names[2]).is_none() {
        return Err("TLS between peers needs --peer-trusted-ca-file".into());
    }
    files(flags, names, is_https)?.map(Tls::peer).transpose().map_err(|error| error.to_string())
}

/// The files that the flags with these names give; `None` for plain URLs.
fn files(flags: &Flags, names: [&str; 4], is_https: bool) -> Result<Option<Files>, String> {
    if !is_https {
        let unused = names.iter().find(|name| flags.text(name).is_some());
        return unused.map_or(Ok(None), |name| Err(format!("--{name} needs URLs with https")));
    }
    let [certificate, key, ca, revoked] = names.map(|name| flags.text(name).map(PathBuf::from));
    let own = certificate.zip(key);
    let own = own.ok_or_else(|| format!("https needs --{} and --{}", names[0], names[1]))?;
    // A server that asks for no certificates uses no authority, but the file must exist.
    Ok(Some(Files { ca: ca.unwrap_or(own.0.clone()), own: Some(own), revoked }))
}

/// Reserves every address of these URLs that this host has.
fn reserve(flag: &str, urls: &[Url]) -> Result<Vec<Reserved>, String> {
    let mut reserved = Vec::new();
    for url in urls {
        let failed =
            |why: &dyn std::fmt::Display| format!("cannot listen on {url} (--{flag}): {why}");
        let before = reserved.len();
        for address in Resolver::default().find(&url.address).map_err(|error| failed(&error))? {
            match Reserved::take(address) {
                Ok(taken) => reserved.push(taken),
                Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {}
                Err(error) => return Err(failed(&error)),
            }
        }
        if reserved.len() == before {
            return Err(failed(&"this host does not have that address"));
        }
    }
    Ok(reserved)
}
