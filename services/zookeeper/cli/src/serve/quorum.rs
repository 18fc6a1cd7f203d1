//! Translates the settings that protect the servers' ports: `sslQuorum` and `quorum.auth.*`.

use synod_cluster::config::TlsSettings;
use synod_error::ErrorMessage;
use synod_zookeeper_server::check_links;

use super::properties::Properties;
use super::settings::{Translation, setting};
use super::tls::SERVERS;

const UNPROTECTED: &str = "the servers require neither TLS nor a login of each other: their traffic is \
    not protected, and every program on a server's machine can read and change all nodes at the quorum \
    and election ports; set sslQuorum or quorum.auth.serverRequireSasl";

impl Translation {
    pub(super) fn quorum(&mut self, properties: &mut Properties) {
        let requires_tls = self.quorum_tls(properties);
        let requires_login = self.quorum_login(properties);
        if !self.is_standalone() && !requires_tls && !requires_login {
            properties.warnings.push(UNPROTECTED.into());
        }
    }

    /// ZooKeeper does not read the settings for other servers then. Our ports are on the loopback address.
    fn is_standalone(&self) -> bool {
        self.ensemble.members.is_empty()
    }

    /// Returns whether plain connections are refused.
    fn quorum_tls(&mut self, properties: &mut Properties) -> bool {
        let is_on = properties.is_on("sslQuorum");
        let is_unified = properties.is_on("portUnification");
        // Changed stores are always reloaded.
        properties.switch("sslQuorumReloadCertFiles");
        let has_keys = properties.values.contains_key("ssl.quorum.keyStore.location");
        if self.is_standalone() || !(is_on || is_unified && has_keys) {
            properties.take_all("ssl.quorum.");
            return false;
        }
        self.settings.push(setting("quorum_tls", if is_unified { "accept" } else { "require" }));
        self.settings.push(setting("quorum_shows_store", is_on));

        let client_auth = self.stores(properties, SERVERS);
        if !self.has_trust_store(SERVERS) {
            properties.refusals.push("ssl.quorum.trustStore.location is not set".into());
        }
        if client_auth != "need" {
            properties.warnings.push(format!(
                "ssl.quorum.clientAuth is {client_auth}, but callers always need a trusted certificate, \
                 because the election port gives access to all nodes"
            ));
        }

        // With `none`, ZooKeeper sees no certificate of a caller, so its address need not match one.
        let verifies = properties.switch("ssl.quorum.hostnameVerification") != Some(false);
        let verifies_callers = properties.switch("ssl.quorum.clientHostnameVerification");
        let verifies_callers = verifies && verifies_callers != Some(false) && client_auth != "none";
        self.settings.push(setting("quorum_verifies_servers", verifies));
        self.settings.push(setting("quorum_verifies_callers", verifies_callers));
        // The names in a certificate are looked up, so no address is.
        properties.switch("ssl.quorum.allowReverseDnsLookup");
        !is_unified
    }

    /// Returns whether a server without a login is refused.
    fn quorum_login(&mut self, properties: &mut Properties) -> bool {
        let steps = ["enableSasl", "learnerRequireSasl", "serverRequireSasl"];
        let is_on = steps.map(|step| properties.is_on(&format!("quorum.auth.{step}")));
        for step in [1, 2].into_iter().filter(|step| is_on[*step] && !is_on[step - 1]) {
            let (later, earlier) = (steps[step], steps[step - 1]);
            properties.refusals.push(format!("quorum.auth.{later} needs quorum.auth.{earlier}"));
        }
        let sections =
            [("learner", "QuorumLearner"), ("server", "QuorumServer")].map(|(role, usual)| {
                properties
                    .take(&format!("quorum.auth.{role}.saslLoginContext"))
                    .unwrap_or(usual.into())
            });
        // Only Kerberos uses this, and a section that names Kerberos is refused.
        properties.take("quorum.auth.kerberos.servicePrincipal");

        let [is_enabled, is_required, is_required_of_callers] = is_on;
        if self.is_standalone() || !is_enabled {
            return false;
        }
        // With learnerRequireSasl, ZooKeeper follows only a leader that knows the password. Here the
        // leader may be the side that has dialled, so callers need the login too.
        if is_required && !is_required_of_callers {
            properties.warnings.push(
                "quorum.auth.learnerRequireSasl also refuses callers without a login, as \
                 serverRequireSasl does; every server needs quorum.auth.enableSasl"
                    .into(),
            );
        }
        self.settings.push(setting("quorum_login", if is_required { "require" } else { "accept" }));
        self.settings.push(setting("quorum_login_sections", sections.to_vec()));
        is_required
    }

    /// Opens all stores. Returns the table `[tls]` for the commands on this machine.
    pub(super) fn secure(&self) -> Result<Option<TlsSettings>, ErrorMessage> {
        check_links(&self.settings, &self.passwords)
    }
}
