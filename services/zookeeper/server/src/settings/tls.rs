//! The stores, versions and cipher suites of the port for clients, and of the servers' ports.

use std::path::PathBuf;

use synod_error::ErrorMessage;
use synod_tls::{Files, Policy, Tls};

use super::{ClientAuth, PortTls, Settings, require};
use crate::stores::{self, Cached, Contents, Passwords, Store};

/// The settings of one kind of port.
pub(crate) struct Stores {
    keys: Store,
    trust: Option<Store>,
    /// The paths, for messages.
    pub(crate) names: Files,
    pub(crate) policy: Policy,
}

fn store(file: Option<&PathBuf>, password_file: Option<&PathBuf>) -> Option<Store> {
    Some(Store { file: file?.clone(), password_file: password_file.cloned() })
}

impl Stores {
    fn new(
        keys: Store,
        trust: Option<Store>,
        versions: &[String],
        suites: Option<&[String]>,
    ) -> Result<Self, ErrorMessage> {
        let is_version = |version: &String| matches!(&**version, "1.2" | "1.3");
        require(versions.iter().all(is_version), "tls_versions are 1.2 and 1.3")?;
        let implemented = [Policy::TLS12_SUITES, Policy::TLS13_SUITES].concat();
        for suite in suites.unwrap_or_default() {
            require(implemented.contains(&&**suite), format_args!("{suite} is not supported"))?;
        }

        // A version without a suite must not be offered: the other side would choose it, and fail.
        let is_usable = |version: &str, own: &[&str]| {
            versions.iter().any(|listed| listed == version)
                && suites.is_none_or(|suites| suites.iter().any(|suite| own.contains(&&**suite)))
        };
        let mut policy = Policy::default();
        policy.refuses_tls12 = !is_usable("1.2", Policy::TLS12_SUITES);
        policy.refuses_tls13 = !is_usable("1.3", Policy::TLS13_SUITES);
        require(
            !(policy.refuses_tls12 && policy.refuses_tls13),
            "the versions and cipher suites of TLS leave nothing that is supported",
        )?;
        policy.tls12_suites = suites.map(Into::into);
        policy.tls13_suites = suites.map(Into::into);
        (policy.accepts_version_1, policy.accepts_pinned) = (true, true);

        let ca = trust.as_ref().unwrap_or(&keys).file.clone();
        let names = Files { ca, own: Some((keys.file.clone(), keys.file.clone())), revoked: None };
        Ok(Self { keys, trust, names, policy })
    }

    /// The contents of the key store and of the trust store.
    pub(crate) fn read(
        &self,
        unwritten: &Passwords,
    ) -> Result<(Contents, Option<Contents>), ErrorMessage> {
        let trust = self.trust.as_ref().map(|trust| trust.read(unwritten));
        Ok((self.keys.read(unwritten)?, trust.transpose()?))
    }
}

impl Settings {
    /// The service's own certificate, if a port uses it.
    pub(crate) fn load_tls(&self) -> Result<Option<Tls>, ErrorMessage> {
        self.load_tls_with(Passwords::new())
    }

    pub(crate) fn load_tls_with(&self, unwritten: Passwords) -> Result<Option<Tls>, ErrorMessage> {
        let keys = store(self.tls_key_file.as_ref(), self.tls_key_password_file.as_ref());
        let trust = store(self.tls_ca_file.as_ref(), self.tls_ca_password_file.as_ref());
        let is_used = self.tls != PortTls::Off || self.tls_listen.is_some();
        require(is_used == keys.is_some(), "tls_key_file goes with tls or tls_listen")?;
        let Some(keys) = keys else { return Ok(None) };
        let asks = self.tls_client_auth != ClientAuth::None;
        require(!asks || trust.is_some(), "the certificates of clients need tls_ca_file")?;

        let stores = Stores::new(keys, trust, &self.tls_versions, self.tls_suites.as_deref())?;
        let (names, mut policy) = (stores.names.clone(), stores.policy.clone());
        policy.requires_certificate = self.tls_client_auth == ClientAuth::Need;
        policy.asks_for_certificate = asks;
        let decoded = Cached::new();
        let source = move || {
            decoded
                .get(stores.read(&unwritten)?, |(keys, trust)| stores::decode(keys, trust.as_ref()))
        };
        Tls::server_from(names, policy, source).map(Some).map_err(ErrorMessage::new)
    }

    pub(crate) fn quorum_stores(&self) -> Result<Stores, ErrorMessage> {
        let keys =
            store(self.quorum_tls_key_file.as_ref(), self.quorum_tls_key_password_file.as_ref());
        let trust =
            store(self.quorum_tls_ca_file.as_ref(), self.quorum_tls_ca_password_file.as_ref());
        let (keys, trust) =
            keys.zip(trust).ok_or("TLS between servers needs a key store and a trust store")?;
        Stores::new(keys, Some(trust), &self.quorum_tls_versions, self.quorum_tls_suites.as_deref())
    }
}
