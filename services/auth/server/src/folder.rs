//! The folder in which a machine of a cluster with its own authority keeps its keys.
//!
//! | file | contents |
//! |---|---|
//! | `cert.key`, `cert.pem` | the machine's key, which never leaves it, and its chain |
//! | `roster.json` | the newest roster that the machine knows |
//! | `trust.pem` | that roster's authorities and keys, as [`synod_tls`] reads them |
//! | `ca.pem` | the newest authority, for clients |
//! | `authority-ID.key` | on a member, the authority's key |
//! | `cluster.toml` | the members' addresses, for commands |
//!
//! The folder is outside the data directory, so no backup holds a key, and a restore replaces none.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use synod_cluster::config::{Cluster, Node, TlsSettings};
use synod_cluster::layout::CLUSTER_FILE;
use synod_io::file::{PRIVATE_MODE, Replacement};
use synod_rights::trust::{Authority, Holder, Roster};
use synod_tls::issuing::{self, Key, Order, Signer};

use crate::wire::{Directory, key_id};

const KEY: &str = "cert.key";
const CERT: &str = "cert.pem";
const ROSTER: &str = "roster.json";
const TRUST: &str = "trust.pem";
/// The file of the authority that clients trust.
pub const CA: &str = "ca.pem";

/// The lifetime of an authority. It is rotated when its key may be known, and not by the calendar.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(20 * 365 * 86_400);

/// A machine's folder of keys. Errors name the file.
#[derive(Clone, Debug)]
pub struct Folder(pub PathBuf);

/// The newest authority whose key a member has.
pub(crate) struct Issuer<'a> {
    pub(crate) authority: &'a Authority,
    pub(crate) signer: Signer,
    roster: &'a Roster,
}

impl Folder {
    /// The folder of a node, if its cluster has its own authority.
    pub fn of(node: &Node) -> Option<Self> {
        let ca = &node.tls.as_ref()?.ca;
        let has_roster = fs::read_to_string(ca).ok()?.starts_with(&issuing::with_roster([], []));
        Some(Self(ca.parent().filter(|_| has_roster)?.into()))
    }

    /// The section `[tls]` for a machine's files in `dir`.
    pub fn settings(dir: &Path) -> TlsSettings {
        let [ca, cert, key] = [TRUST, CERT, KEY].map(|name| dir.join(name));
        TlsSettings { ca, cert: Some(cert), key: Some(key), revoked: None, accept_plain: false }
    }

    /// The contents of a file; `None` if it is missing.
    pub fn read(&self, name: &str) -> io::Result<Option<String>> {
        match fs::read_to_string(self.0.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            text => text.map(Some).map_err(|error| self.about("read", name, &error)),
        }
    }

    /// Replaces a file atomically and durably, unless it has this text.
    pub fn write(&self, name: &str, text: &str) -> io::Result<()> {
        if self.read(name).is_ok_and(|old| old.as_deref() == Some(text)) {
            return Ok(());
        }
        let write = || {
            let mut file = Replacement::create_unique(&self.0.join(name), PRIVATE_MODE)?;

            // Root runs `synod join`, and the node runs as the folder's owner.
            let folder = self.0.metadata()?;
            if folder.uid() != file.file().metadata()?.uid() {
                fchown(file.file(), Some(folder.uid()), Some(folder.gid()))?;
            }
            file.write_all(text.as_bytes())?;
            file.commit().map(drop)
        };
        write().map_err(|error| self.about("write", name, &error))
    }

    fn about(&self, verb: &str, name: &str, error: &dyn std::fmt::Display) -> io::Error {
        io::Error::other(format!("cannot {verb} {}: {error}", self.0.join(name).display()))
    }

    fn read_key(&self, name: &str) -> io::Result<Option<Key>> {
        self.read(name)?.map(|pem| Key::parse(&self.0.join(name), &pem)).transpose()
    }

    /// The key in this file, which is made if it is missing.
    pub fn key_in(&self, name: &str) -> io::Result<Key> {
        if let Some(key) = self.read_key(name)? {
            return Ok(key);
        }
        let key = Key::generate()?;
        self.write(name, &key.pem()).map(|()| key)
    }

    /// The machine's key, which is made if it is missing.
    pub fn make_key(&self) -> io::Result<Key> {
        self.key_in(KEY)
    }

    pub fn public_key(&self) -> io::Result<String> {
        let key = self.read_key(KEY)?.ok_or_else(|| self.about("read", KEY, &"it is missing"))?;
        Ok(key.public())
    }

    pub fn roster(&self) -> io::Result<Option<Roster>> {
        let parse = |text: String| serde_json::from_str(&text);
        self.read(ROSTER)?
            .map(parse)
            .transpose()
            .map_err(|error| self.about("read", ROSTER, &error))
    }

    pub(crate) fn roster_changed_at(&self) -> Option<SystemTime> {
        self.0.join(ROSTER).metadata().and_then(|file| file.modified()).ok()
    }

    /// Stores a roster, and the files that follow from it.
    pub fn store_roster(&self, roster: &Roster) -> io::Result<()> {
        self.write(TRUST, &trust_text(roster))?;
        if let Some(newest) = roster.authorities.last() {
            self.write(CA, &newest.certificate)?;
        }
        self.write(ROSTER, &(serde_json::to_string_pretty(roster)? + "\n"))
    }

    /// Stores the machine's chain.
    pub fn store_certificate(&self, chain: &str) -> io::Result<()> {
        self.write(CERT, chain)
    }

    /// The stored addresses.
    pub fn cluster(&self) -> Option<Cluster> {
        Cluster::read(&self.0.join(CLUSTER_FILE)).ok()
    }

    /// Stores the members' addresses, with the files by which commands log in.
    pub fn store_cluster(&self, directory: &Directory, tls: TlsSettings) -> io::Result<()> {
        let Directory { cluster, engine, nodes, .. } = directory;

        // A second founding has the same keys and addresses, and must not take the file over.
        let stored = self.cluster().filter(|stored| stored.cluster == *cluster);
        let founding = stored.and_then(|stored| stored.founding).or(directory.founding);
        let cluster = Cluster {
            cluster: *cluster,
            founding,
            engine: *engine,
            tls: Some(tls),
            nodes: nodes.clone(),
        };
        self.write(CLUSTER_FILE, &cluster.to_toml())
    }

    /// Makes an authority, and stores its key. `predecessor` vouches for it.
    pub(crate) fn make_successor(&self, predecessor: Option<&Issuer<'_>>) -> io::Result<Authority> {
        crate::clock::check()?;
        let key = Key::generate()?;
        let certificate = Signer::found(&key, AUTHORITY_LIFETIME)?;
        let vouch = |old: &Issuer<'_>| {
            io::Result::Ok((old.authority.key.clone(), old.signer.vouch_for(&certificate, &key)?))
        };
        let predecessor = predecessor.map(vouch).transpose()?;
        self.store_authority_key(&key.pem())?;
        Ok(Authority { key: key.public(), certificate, predecessor })
    }

    /// Makes the first authority of a cluster, and stores its key.
    pub fn make_authority(&self) -> io::Result<Authority> {
        self.make_successor(None)
    }

    pub fn store_authority_key(&self, pem: &str) -> io::Result<()> {
        let key = Key::parse(Path::new("the authority's key"), pem)?;
        self.write(&authority_file(&key.public()), pem)
    }

    /// The private key of the authority with this public key, if the machine has it.
    pub(crate) fn authority_key(&self, public_key: &str) -> io::Result<Option<Key>> {
        let key = self.read_key(&authority_file(public_key))?;
        Ok(key.filter(|key| key.public() == public_key))
    }

    pub(crate) fn remove_authority_key(&self, public_key: &str) {
        fs::remove_file(self.0.join(authority_file(public_key))).ok();
    }

    pub(crate) fn issuer<'a>(&self, roster: &'a Roster) -> io::Result<Issuer<'a>> {
        for authority in roster.authorities.iter().rev() {
            if let Some(key) = self.authority_key(&authority.key)? {
                let signer = Signer::new(&authority.certificate, key)?;
                return Ok(Issuer { authority, signer, roster });
            }
        }
        Err(io::Error::other(format!("{} has no key of an authority", self.0.display())))
    }

    /// Issues a member's own certificate. That needs no other node, so it also works after a long outage.
    pub fn renew_member(&self, roster: &Roster, node: u64, hosts: &[String]) -> io::Result<()> {
        let issuer = self.issuer(roster)?;
        let holder =
            Holder::Member { node, hosts: hosts.into(), pending_until_s: None, wants_vote: false };
        self.store_certificate(&issuer.issue(&self.public_key()?, &holder)?)?;

        // An earlier authority has vouched for its successor, and its key has no further use.
        for old in roster.authorities.iter().take_while(|old| old.key != issuer.authority.key) {
            self.remove_authority_key(&old.key);
        }
        Ok(())
    }

    /// Whether the machine's certificate is past half of its lifetime, or is not from `authority`.
    pub fn is_due(&self, roster: &Roster, authority: &str) -> bool {
        let is_fresh = || {
            let chain = self.read(CERT).ok()??;
            let expires = issuing::first_certificate(&chain).ok()?.expires;
            let left_s = expires.duration_since(SystemTime::now()).ok()?.as_secs();
            let issuer = issuing::first_certificate(authority).ok()?;

            // More than the lifetime is left if the clock was ahead at the issue.
            let is_in_time = (roster.lifetime_s / 2..=roster.lifetime_s + 60).contains(&left_s);
            let ends_with_issuer = issuer.expires <= expires + Duration::from_secs(2);
            Some((is_in_time || ends_with_issuer) && issuing::issuer_name(&chain)? == issuer.name)
        };
        is_fresh() != Some(true)
    }
}

impl Issuer<'_> {
    /// Issues a holder's chain.
    pub(crate) fn issue(&self, key: &str, holder: &Holder) -> io::Result<String> {
        let lifetime = Duration::from_secs(self.roster.lifetime_s);
        let (unit, hosts, valid) = match holder {
            Holder::Member { node, hosts, .. } => {
                (Some(format!("node {node}")), Some(&hosts[..]), lifetime)
            }
            // Only a storage node is a server. An agent needs no certificate for the host that it has named.
            Holder::Worker { host, service, .. } => {
                (None, (service == "fs").then_some(std::slice::from_ref(host)), lifetime)
            }
            Holder::User { expires_s, .. } => {
                (None, None, Duration::from_secs(*expires_s).saturating_sub(synod_io::clock::now()))
            }
        };
        let order = Order { name: &holder.name(), unit: unit.as_deref(), hosts, valid };
        let mut chain = self.signer.issue(key, order)?;

        // The cross-certificates lead back to each authority that a client or a lagging node may trust.
        let mut authority = self.authority;
        while let Some((key, cross)) = &authority.predecessor
            && let Some(earlier) = self.roster.authorities.iter().find(|old| old.key == *key)
        {
            chain += cross;
            authority = earlier;
        }
        Ok(chain)
    }
}

fn authority_file(public_key: &str) -> String {
    format!("authority-{}.key", key_id(public_key))
}

/// The file of authorities that enforces a roster.
pub(crate) fn trust_text(roster: &Roster) -> String {
    let keys = roster.holders.iter().map(|(key, holder)| {
        let expires_s =
            if let Holder::User { expires_s, .. } = holder { *expires_s } else { u64::MAX };
        (key.as_str(), holder.name(), expires_s)
    });
    issuing::with_roster(roster.authorities.iter().map(|authority| &*authority.certificate), keys)
}
