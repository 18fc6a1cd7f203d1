//! The certificates and the TLS policy that etcd's flags describe, for clients and for peers.

use std::path::PathBuf;

use synod_error::{ErrorMessage, bail, message};
use synod_kv_etcd::Admission;
use synod_tls::{Files, Policy, Tls};

use super::flags::Flags;

const CLIENT_FILES: [&str; 4] = ["cert-file", "key-file", "trusted-ca-file", "client-crl-file"];
const PEER_FILES: [&str; 4] =
    ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "peer-crl-file"];
const CLIENT_NAMES: [&str; 2] = ["client-cert-allowed-cn", "client-cert-allowed-hostname"];
const PEER_NAMES: [&str; 2] = ["peer-cert-allowed-cn", "peer-cert-allowed-hostname"];
const PEER_OUTGOING: [&str; 2] = ["peer-client-cert-file", "peer-client-key-file"];

/// The cipher suites of TLS 1.3. As in etcd, they are always on.
const TLS13_SUITES: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/// Checks the versions and the cipher suites, and warns of allowed suites that are not implemented.
pub(super) fn check(flags: &mut Flags) -> Result<(), ErrorMessage> {
    policy(flags)?;
    let mut absent = suites(flags);
    absent.retain(|name| is_legacy(name));
    if !absent.is_empty() {
        let source = flags.source("cipher-suites");
        flags.warn(format!("{source} allows {}, which synod never uses", absent.join(", ")));
    }
    Ok(())
}

/// The names in `--cipher-suites`, with Go's older names of the ChaCha20 suites replaced.
fn suites(flags: &Flags) -> Vec<String> {
    let current = |name: String| if name.ends_with("POLY1305") { name + "_SHA256" } else { name };
    flags.list("cipher-suites").into_iter().map(current).collect()
}

/// Whether a name is that of a suite without forward secrecy or without authenticated encryption.
fn is_legacy(name: &str) -> bool {
    let is_weak = |cipher: &str| cipher.contains("_CBC_SHA") || cipher == "RC4_128_SHA";
    match name.split_once("_WITH_") {
        Some(("TLS_RSA", _)) => true,
        Some(("TLS_ECDHE_RSA" | "TLS_ECDHE_ECDSA", cipher)) => is_weak(cipher),
        _ => false,
    }
}

/// The versions, the cipher suites and the form of revocation lists, which hold for clients and peers alike.
fn policy(flags: &Flags) -> Result<Policy, ErrorMessage> {
    let mut policy = Policy::default();
    policy.revokes_by_serial = true;
    policy.refuses_tls12 = flags.text("tls-min-version") == Some("TLS1.3");
    policy.refuses_tls13 = flags.text("tls-max-version") == Some("TLS1.2");
    if policy.refuses_tls12 && policy.refuses_tls13 {
        bail!("--tls-min-version is above --tls-max-version");
    }

    let suites = suites(flags);
    let source = flags.source("cipher-suites");
    let is_implemented = |name: &String| Policy::TLS12_SUITES.contains(&&**name);
    let is_tls13 = |name: &String| TLS13_SUITES.contains(&&**name);
    let is_known = |name: &String| is_implemented(name) || is_tls13(name) || is_legacy(name);
    if let Some(name) = suites.iter().find(|name| !is_known(name)) {
        bail!("{source} has {name:?}, which is no cipher suite");
    }
    if !suites.is_empty() {
        if !suites
            .iter()
            .any(|name| is_implemented(name) || is_tls13(name) && !policy.refuses_tls13)
        {
            bail!("{source} needs one of {}", Policy::TLS12_SUITES.join(", "));
        }
        policy.tls12_suites = Some(suites);
    }
    Ok(policy)
}

/// The TLS of the client URLs and the metrics URLs, and the proof that it demands.
pub(super) fn for_clients(
    flags: &Flags,
    has_https: bool,
) -> Result<(Option<Tls>, Admission), ErrorMessage> {
    // As in etcd, naming an authority makes client certificates mandatory.
    let admission = match (flags.is_on("client-cert-auth"), flags.text("trusted-ca-file")) {
        (true, None) => bail!("--client-cert-auth needs --trusted-ca-file"),
        (true, Some(_)) => Admission::CertificateAsUser,
        (false, Some(_)) => Admission::Certificate,
        (false, None) => Admission::Tls,
    };
    if admission == Admission::Tls {
        refuse_any(flags, &CLIENT_NAMES, "--trusted-ca-file")?;
    }
    let Some(files) = files(flags, CLIENT_FILES, has_https)? else {
        return Ok((None, Admission::Any));
    };

    let mut policy = policy(flags)?;
    policy.prefers_http2 = true;
    policy.requires_certificate = admission >= Admission::Certificate;
    [policy.allowed_names, policy.allowed_hosts] = CLIENT_NAMES.map(|name| flags.list(name));
    Ok((Some(Tls::server_with(files, policy).map_err(ErrorMessage::new)?), admission))
}

pub(super) fn for_peers(flags: &Flags, is_https: bool) -> Result<Option<Tls>, ErrorMessage> {
    if (is_https || flags.is_on("peer-client-cert-auth")) && flags.text(PEER_FILES[2]).is_none() {
        bail!("TLS between peers needs --peer-trusted-ca-file");
    }
    let Some(files) = files(flags, PEER_FILES, is_https)? else {
        return refuse_any(flags, &[PEER_NAMES, PEER_OUTGOING].concat(), "URLs with https")
            .map(|()| None);
    };

    let mut policy = policy(flags)?;
    [policy.allowed_names, policy.allowed_hosts] = PEER_NAMES.map(|name| flags.list(name));
    policy.outgoing = match PEER_OUTGOING.map(|name| flags.text(name)) {
        [Some(certificate), Some(key)] => Some((certificate.into(), key.into())),
        [None, None] => None,
        _ => {
            bail!("--peer-client-cert-file and --peer-client-key-file need each other");
        }
    };
    // The peer port gives all permissions. Peers call with the certificate with which they listen, so
    // one that is only valid for clients is not a peer's.
    policy.requires_server_usage = peers_trust_clients(flags) && policy.outgoing.is_none();
    Tls::peer_with(files, policy).map(Some).map_err(ErrorMessage::new)
}

/// Whether an authority of the clients is one of the peers too, and no names distinguish them.
pub(super) fn peers_trust_clients(flags: &Flags) -> bool {
    let authorities = |name| {
        // A file that cannot be read is reported when it is loaded.
        let text = flags.text(name).and_then(|path| std::fs::read(path).ok()).unwrap_or_default();
        let text = String::from_iter(String::from_utf8_lossy(&text).split_whitespace());
        let blocks = text.split("-----BEGINCERTIFICATE-----").skip(1);
        Vec::from_iter(blocks.filter_map(|block| Some(block.split_once('-')?.0.to_owned())))
    };
    let peers = authorities("peer-trusted-ca-file");
    PEER_NAMES.iter().all(|name| flags.text(name).is_none())
        && authorities("trusted-ca-file").iter().any(|authority| peers.contains(authority))
}

/// Refuses a flag that would have no effect without what it `needs`.
fn refuse_any(flags: &Flags, names: &[&str], needs: &str) -> Result<(), ErrorMessage> {
    let unused = names.iter().find(|name| flags.text(name).is_some());
    unused.map_or(Ok(()), |name| Err(message!("{} needs {needs}", flags.source(name))))
}

/// The files that the flags with these names give; `None` for plain URLs.
fn files(flags: &Flags, names: [&str; 4], is_https: bool) -> Result<Option<Files>, ErrorMessage> {
    if !is_https {
        return refuse_any(flags, &names, "URLs with https").map(|()| None);
    }
    let [certificate, key, ca, revoked] = names.map(|name| flags.text(name).map(PathBuf::from));
    let own = certificate.zip(key);
    let own = own.ok_or_else(|| format!("https needs --{} and --{}", names[0], names[1]))?;
    // A server that asks for no certificates uses no authority, but the file must exist.
    Ok(Some(Files { ca: ca.unwrap_or(own.0.clone()), own: Some(own), revoked }))
}
