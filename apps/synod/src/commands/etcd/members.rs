//! The members at the first start. As in etcd, the flags `--initial-...` count only at the first start.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};
use synod_cli::block_on;
use synod_codec::Hash;
use synod_engine::{ClusterId, NodeId};
use synod_kv_client::{OpenError, Options, status_of};
use synod_kv_core::wire::Goodbye;
use synod_kv_etcd::added_member_id;
use synod_tls::Connector;

use super::flags::{Flags, Url};

/// The file in the data directory that keeps the members.
const FILE: &str = "synod-members.json";
const ASK_TIMEOUT_MS: u64 = 5_000;
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Members {
    pub(super) cluster: u64,
    pub(super) own_id: u64,
    /// Whether this member was added to a running cluster.
    pub(super) joins: bool,
    pub(super) all: Vec<Member>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) peer_url: Url,
}

impl Members {
    /// Reads the members from the data directory, or else from the flags.
    pub(super) fn find(flags: &Flags, name: &str, data_dir: &Path) -> Result<Self, String> {
        let (file, dir) = (data_dir.join(FILE), data_dir.display());
        match fs::read(&file) {
            Ok(json) => serde_json::from_slice(&json)
                .ok()
                .filter(|members: &Self| {
                    members.all.iter().any(|member| member.id == members.own_id)
                })
                .ok_or_else(|| format!("{} is damaged", file.display())),
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(format!("cannot read {}: {error}", file.display()))
            }
            Err(_) if data_dir.join("member").exists() => Err(format!(
                "{dir} holds data of etcd, which synod cannot open; start with another --data-dir, and \
                 copy the keys with `synod kv import --etcd ENDPOINT`"
            )),
            Err(_) => Self::found(flags, name),
        }
    }

    fn found(flags: &Flags, name: &str) -> Result<Self, String> {
        let joins = match flags.text("initial-cluster-state") {
            None | Some("new") => false,
            Some("existing") => true,
            Some(_) => return Err(flags.invalid("initial-cluster-state", "new or existing")),
        };
        let advertised = flags.text("initial-advertise-peer-urls");
        let alone = format!("{name}={}", advertised.unwrap_or(DEFAULT_PEER_URL));
        let entry = |entry: &str| {
            let (name, url) = entry.trim().split_once('=')?;
            Some((name.to_owned(), Url::parse(url)?))
        };
        let entries = flags.text("initial-cluster").unwrap_or(&alone).split(',').map(entry);
        let expected = "--initial-cluster must be a list of NAME=URL, with one URL for each member";
        let mut entries = entries.collect::<Option<Vec<_>>>().ok_or(expected)?;
        entries.sort_by(|one, other| one.0.cmp(&other.0));
        let names: BTreeSet<_> = entries.iter().map(|(name, _)| name).collect();
        let addresses: BTreeSet<_> = entries.iter().map(|(_, url)| &url.address).collect();
        if names.len() < entries.len() || addresses.len() < entries.len() {
            return Err(expected.into());
        }
        if entries.iter().any(|(_, url)| url.is_https != entries[0].1.is_https) {
            return Err("--initial-cluster mixes http and https, which is not supported".into());
        }
        // Every member computes the same ids from the same flags.
        let mut cluster = Hash::default();
        cluster.update(flags.text("initial-cluster-token").unwrap_or("etcd-cluster").as_bytes());
        entries.iter().for_each(|(name, url)| cluster.update(format!(",{name}={url}").as_bytes()));
        let all: Vec<_> = (1..)
            .zip(entries)
            .map(|(id, (name, peer_url))| Member { id, name, peer_url })
            .collect();
        let own = all.iter().find(|member| member.name == name);
        let own =
            own.ok_or_else(|| format!("--initial-cluster has no member {name:?} (--name)"))?;
        if advertised.is_some_and(|url| Url::parse(url).as_ref() != Some(&own.peer_url)) {
            let expected = format!("{}, as in --initial-cluster", own.peer_url);
            return Err(flags.invalid("initial-advertise-peer-urls", &expected));
        }
        let members = Self { cluster: cluster.finish(), own_id: own.id, joins, all };
        if joins { members.ask_running(flags) } else { Ok(members) }
    }

    /// Replaces the computed ids by those of the running cluster. Leaves out members that are down.
    fn ask_running(self, flags: &Flags) -> Result<Self, String> {
        let tls = super::network::peer_tls(flags, self.own().peer_url.is_https)?;
        let own_id = added_member_id(&self.own().peer_url.to_string()).0;
        let (mut cluster, mut all) = (None, Vec::new());
        let mut why = "it names no other member".to_owned();
        for member in self.all {
            if member.id == self.own_id {
                all.push(Member { id: own_id, ..member });
                continue;
            }
            let connector = tls.clone().map(Connector::new).unwrap_or_default();
            let asked = connector.scope(identify(&member.peer_url.address, cluster));
            match block_on(async { Ok(asked.await) }).map_err(|failure| failure.what)? {
                Ok((found, node)) => {
                    cluster = Some(found);
                    all.push(Member { id: node.0, ..member });
                }
                Err(error) => why = format!("{}: {error}", member.peer_url),
            }
        }
        let cluster =
            cluster.ok_or_else(|| format!("no member of --initial-cluster answers ({why})"))?;
        Ok(Self { cluster: cluster.0, own_id, joins: true, all })
    }

    pub(super) fn own(&self) -> &Member {
        self.all.iter().find(|member| member.id == self.own_id).expect("checked when it was read")
    }

    /// Keeps the members for later starts.
    pub(super) fn save(&self, data_dir: &Path) -> Result<(), String> {
        let file = data_dir.join(FILE);
        if file.exists() {
            return Ok(());
        }
        let json = serde_json::to_vec_pretty(self).expect("members are JSON");
        synod_io::file::create_dir_durably(data_dir)
            .and_then(|()| synod_io::file::write_durably(&file, &json))
            .map_err(|error| format!("cannot write {}: {error}", file.display()))
    }
}

/// The cluster and the id of the member at `address`, which must be of the `known` cluster if given.
async fn identify(
    address: &str,
    known: Option<ClusterId>,
) -> Result<(ClusterId, NodeId), OpenError> {
    let options = |cluster| Options {
        cluster: Some(cluster),
        open_timeout_ms: ASK_TIMEOUT_MS,
        ..Options::default()
    };
    // A node names its cluster when it is asked for another one.
    let cluster = match (known, status_of(address, &options(known.unwrap_or(ClusterId(0)))).await) {
        (_, Ok(report)) => return Ok((known.unwrap_or(ClusterId(0)), report.log.node)),
        (
            None,
            Err(
                OpenError::Goodbye(Goodbye::OtherCluster { cluster })
                | OpenError::OtherCluster(cluster),
            ),
        ) => cluster,
        (_, Err(error)) => return Err(error),
    };
    Ok((cluster, status_of(address, &options(cluster)).await?.log.node))
}
