//! The rules of a listener or of a link between peers, beyond trust in an authority.

use std::path::PathBuf;

/// Restrictions on the connections of [`Tls::server_with`](crate::Tls::server_with) and
/// [`Tls::peer_with`](crate::Tls::peer_with). The default allows TLS 1.2 and 1.3, and every
/// certificate of the authority.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Policy {
    pub refuses_tls12: bool,
    pub refuses_tls13: bool,
    /// The allowed cipher suites of TLS 1.2, by their IANA names. `None` allows all.
    pub tls12_suites: Option<Vec<String>>,
    /// The allowed cipher suites of TLS 1.3, in the same form.
    pub tls13_suites: Option<Vec<String>>,
    /// Whether the handshake fails for a caller without a certificate. Between peers it always does.
    pub requires_certificate: bool,
    /// Whether a caller is asked for a certificate that it need not show.
    pub asks_for_certificate: bool,
    /// Whether a listener's own certificate may be of X.509 version 1, and so may that of a caller if a
    /// trusted authority has signed it and there is no revocation list.
    pub accepts_version_1: bool,
    /// With `accepts_version_1`: whether a certificate that is itself among the trusted ones is
    /// accepted whatever its extensions, as in Java.
    pub accepts_pinned: bool,
    /// With `accepts_version_1`: whether a caller's certificate may be valid only for a server.
    pub accepts_server_usage: bool,
    /// Whether revocation lists are read as by etcd: in DER or PEM, of version 1 or 2, and with only
    /// their serial numbers counting.
    pub revokes_by_serial: bool,
    /// Unless empty: the other side's certificate must have one of these common names.
    pub allowed_names: Vec<String>,
    /// Unless empty: the other side's certificate must be valid for one of these hosts.
    pub allowed_hosts: Vec<String>,
    /// Whether a caller's certificate must be valid for a server too. This distinguishes peers from clients
    /// that have the same authority.
    pub requires_server_usage: bool,
    /// Whether a caller who offers both HTTP/1.1 and HTTP/2 gets HTTP/2.
    pub prefers_http2: bool,
    /// The certificate chain and key for outgoing connections, if they differ from the listener's.
    pub outgoing: Option<(PathBuf, PathBuf)>,
    /// A second certificate chain and key, for callers that ask for a name which only this one has.
    pub public: Option<(PathBuf, PathBuf)>,
}

impl Policy {
    /// The cipher suites of TLS 1.2 that are implemented: those with forward secrecy and AEAD.
    pub const TLS12_SUITES: &[&str] = &[
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    ];

    /// The cipher suites of TLS 1.3 that are implemented.
    pub const TLS13_SUITES: &[&str] =
        &["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];
}
