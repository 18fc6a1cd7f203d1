//! The founding members. As in etcd, the flags `--initial-...` count only at the first start.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};
use synod_codec::Hash;

use super::flags::{Flags, Url};

/// The file in the data directory that keeps the members.
const FILE: &str = "synod-members.json";
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Members {
    pub(super) cluster: u64,
    pub(super) own_id: u64,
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
                .filter(|members: &Self| members.all.iter().any(|member| member.id == members.own_id))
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
        match flags.text("initial-cluster-state") {
            None | Some("new") => {}
            Some("existing") => {
                return Err("--initial-cluster-state=existing is not supported with an empty data \
                            directory; add a member with `synod node --join` and `synod members add`"
                    .into());
            }
            Some(_) => return Err(flags.invalid("initial-cluster-state", "new or existing")),
        }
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
        let all: Vec<_> =
            (1..).zip(entries).map(|(id, (name, peer_url))| Member { id, name, peer_url }).collect();
        let own = all.iter().find(|member| member.name == name);
        let own = own.ok_or_else(|| format!("--initial-cluster has no member {name:?} (--name)"))?;
        if advertised.is_some_and(|url| Url::parse(url).as_ref() != Some(&own.peer_url)) {
            let expected = format!("{}, as in --initial-cluster", own.peer_url);
            return Err(flags.invalid("initial-advertise-peer-urls", &expected));
        }
        Ok(Self { cluster: cluster.finish(), own_id: own.id, all })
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
