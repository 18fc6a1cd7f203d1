//! Certificates as installers make them, and members that use them.

use std::fs;
use std::process::Command;

use synod_kv_etcd::client::Client;
use synod_tls::{Connector, Files, Tls};

use super::{Members, range};

pub(super) const BOTH: &str = "serverAuth,clientAuth";

/// The flags for the certificates `server` and `peer` of the authority `ca`.
pub(super) const FLAGS: &str = "--cert-file server.crt --key-file server.key --trusted-ca-file ca.crt \
    --client-cert-auth --peer-cert-file peer.crt --peer-key-file peer.key --peer-trusted-ca-file ca.crt \
    --peer-client-cert-auth";

impl Members {
    /// Prepares members with `https`, one authority, and the certificates `server`, `peer` and `ann`.
    /// `None` if the test must be skipped.
    pub(super) fn with_certificates(count: usize) -> Option<Self> {
        let mut members = Self::of_synod(count);
        members.scheme = "https";
        let version = Command::new("openssl").arg("version").output();
        if !version.is_ok_and(|version| version.stdout.starts_with(b"OpenSSL 3")) {
            synod_skip::skipped("openssl 3 is not installed");
            return None;
        }
        members.create_authority("ca");
        for (name, usage) in [("server", BOTH), ("peer", BOTH), ("ann", "clientAuth")] {
            members.issue(name, "ca", usage);
        }
        Some(members)
    }

    pub(super) fn create_authority(&self, name: &str) {
        self.openssl(name, "");
    }

    /// Writes `NAME.crt` and `NAME.key`, for 127.0.0.1 and for the host `NAME.example`.
    pub(super) fn issue(&self, name: &str, authority: &str, usage: &str) {
        self.issue_for(name, authority, usage, &format!("IP:127.0.0.1,DNS:{name}.example"));
    }

    /// Like `issue`, for these alternative names in the syntax of `openssl`.
    pub(super) fn issue_for(&self, name: &str, authority: &str, usage: &str, hosts: &str) {
        let extensions = format!(
            "-CA {authority}.crt -CAkey {authority}.key -addext basicConstraints=CA:FALSE \
             -addext extendedKeyUsage={usage} -addext subjectAltName={hosts}"
        );
        self.openssl(name, &extensions);
    }

    fn openssl(&self, name: &str, more: &str) {
        let words = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN={name} \
             -keyout {name}.key -out {name}.crt {more}"
        );
        let mut command = Command::new("openssl");
        let made = command.current_dir(&self.dir).args(words.split_whitespace()).output().unwrap();
        assert!(made.status.success(), "{made:?}");
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    pub(super) fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.dir.path().join(name), contents).unwrap();
    }

    /// The files of a caller who trusts `authority`, and shows the certificate `name`.
    pub(super) fn files(&self, authority: &str, name: &str) -> Files {
        let path = |name: &str, ending: &str| self.dir.path().join(format!("{name}.{ending}"));
        let own = Some((path(name, "crt"), path(name, "key")));
        Files { own, ..Files::trusting(path(authority, "crt")) }
    }

    pub(super) fn connector(&self, name: &str) -> Connector {
        Connector::new(Tls::client(self.files("ca", name)).unwrap())
    }

    /// Whether a member answers a read of this caller.
    pub(super) async fn serves(&self, member: usize, connector: &Connector) -> bool {
        match Client::connect_with(connector, &self.url(member)).await {
            Ok(client) => client.call(&range("a", "")).await.is_ok(),
            Err(_) => false,
        }
    }
}
