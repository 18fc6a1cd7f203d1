//! Translates the settings `ssl.*` of the ports for clients, and `ssl.quorum.*`, which have the same form.

use synod_tls::Policy;

use super::properties::Properties;
use super::settings::{Translation, absolute, setting};

/// The prefixes of one kind of port: in `zoo.cfg`, and in the node's table.
#[derive(Clone, Copy)]
pub(super) struct Prefixes {
    from: &'static str,
    to: &'static str,
}

const CLIENTS: Prefixes = Prefixes { from: "ssl", to: "tls" };
pub(super) const SERVERS: Prefixes = Prefixes { from: "ssl.quorum", to: "quorum_tls" };

impl Translation {
    /// Takes the settings of TLS for clients. ZooKeeper reads them only if a port `uses_tls`.
    pub(super) fn client_tls(&mut self, properties: &mut Properties, uses_tls: bool) {
        // These configure Java's client, and mean nothing to a server.
        properties.take("client.secure");
        properties.take("ssl.hostnameVerification");
        if !uses_tls {
            properties
                .values
                .retain(|key, _| !key.starts_with("ssl.") || key.starts_with("ssl.quorum."));
            return;
        }

        let client_auth = self.stores(properties, CLIENTS);
        if client_auth != "none" && !self.has_trust_store(CLIENTS) {
            let why = "ssl.trustStore.location is not set, and ssl.clientAuth is not none";
            properties.refusals.push(why.into());
        }
        if properties.take("ssl.authProvider").is_some_and(|scheme| scheme != "x509") {
            properties.refusals.push("ssl.authProvider must be x509".into());
        }
        if properties.is_on("ssl.clientHostnameVerification") {
            properties.refusals.push("ssl.clientHostnameVerification is not supported".into());
        }
    }

    pub(super) fn has_trust_store(&self, Prefixes { to, .. }: Prefixes) -> bool {
        let mut entries = self.settings.iter().filter_map(|setting| setting.entry_of("zookeeper"));
        entries.any(|(key, _)| key == format!("{to}_ca_file"))
    }

    /// Takes the settings that both kinds of port have. Returns the value of `clientAuth`.
    pub(super) fn stores(&mut self, properties: &mut Properties, prefixes: Prefixes) -> String {
        let Prefixes { from, to } = prefixes;
        if !self.store(properties, &format!("{from}.keyStore"), &format!("{to}_key")) {
            properties.refusals.push(format!("{from}.keyStore.location is not set"));
        }
        self.store(properties, &format!("{from}.trustStore"), &format!("{to}_ca"));
        self.versions(properties, prefixes);
        self.suites(properties, prefixes);

        for revocation in ["crl", "ocsp"].map(|name| format!("{from}.{name}")) {
            if properties.is_on(&revocation) {
                properties.refusals.push(format!("{revocation} is not supported"));
            }
        }
        // The port does not wait for the first bytes in order to detect TLS.
        properties.take(&format!("{from}.handshakeDetectionTimeoutMillis"));

        let client_auth = properties.take(&format!("{from}.clientAuth"));
        let client_auth = client_auth.map_or("need".into(), |mode| mode.to_ascii_lowercase());
        if !["none", "want", "need"].contains(&&*client_auth) {
            properties.refusals.push(format!("{from}.clientAuth must be none, want or need"));
        }
        self.settings.push(setting(&format!("{to}_client_auth"), &*client_auth));
        client_auth
    }

    /// Returns whether the store has a location.
    fn store(&mut self, properties: &mut Properties, from: &str, to: &str) -> bool {
        let [location, password, password_path, kind] =
            ["location", "password", "passwordPath", "type"]
                .map(|key| properties.take(&format!("{from}.{key}")));
        let is_known = |kind: String| ["JKS", "PKCS12", "PEM"].contains(&&*kind.to_uppercase());
        if !kind.is_none_or(is_known) {
            properties.refusals.push(format!("{from}.type must be JKS, PKCS12 or PEM"));
        }
        let Some(location) = location else { return false };
        self.settings.push(setting(&format!("{to}_file"), absolute(&location).to_string_lossy()));

        // A password gets a private file of its own, because backups contain the node's file.
        let password_file = password_path.map(|path| absolute(&path)).or_else(|| {
            let file = self.data_dir.join(format!("synod-{from}.password"));
            self.passwords.insert(file.clone(), password?);
            Some(file)
        });
        if let Some(file) = password_file {
            self.settings.push(setting(&format!("{to}_password_file"), file.to_string_lossy()));
        }
        true
    }

    fn versions(&mut self, properties: &mut Properties, Prefixes { from, to }: Prefixes) {
        // ZooKeeper 3.8.0 enables only the version in `protocol`, unless there is a list.
        let single = properties.list(&format!("{from}.protocol")).filter(|name| name != &["TLS"]);
        let key = format!("{from}.enabledProtocols");
        let (key, names) = match (properties.list(&key), single) {
            (Some(names), _) => (key, names),
            (None, Some(names)) => (format!("{from}.protocol"), names),
            (None, None) => return,
        };
        let names = supported(properties, &key, names, &["TLSv1.2", "TLSv1.3"]);
        let versions = Vec::from_iter(names.iter().map(|name| name.trim_start_matches("TLSv")));
        self.settings.push(setting(&format!("{to}_versions"), versions));
    }

    fn suites(&mut self, properties: &mut Properties, Prefixes { from, to }: Prefixes) {
        let key = format!("{from}.ciphersuites");
        if let Some(names) = properties.list(&key) {
            let known = [Policy::TLS12_SUITES, Policy::TLS13_SUITES].concat();
            let suites = supported(properties, &key, names, &known);
            self.settings.push(setting(&format!("{to}_suites"), suites));
        }
    }
}

/// The `known` ones among the allowed `names`. To offer fewer than are allowed weakens nothing.
fn supported(
    properties: &mut Properties,
    key: &str,
    names: Vec<String>,
    known: &[&str],
) -> Vec<String> {
    let (offered, others): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| known.contains(&&**name));
    if offered.is_empty() {
        properties.refusals.push(format!("{key} needs one of {}", known.join(" ")));
    } else if !others.is_empty() {
        properties.warnings.push(format!("{key}: these are not offered: {}", others.join(" ")));
    }
    offered
}
