//! The members that a start uses. As in etcd, the flags `--initial-...` count only at the first start.
//!
//! | the data directory has | the members come from |
//! |---|---|
//! | nothing | the flags |
//! | `synod-members.json` and `synod/` | that file, and what the node has learned since (`reopen`) |
//! | only etcd's `member/` | etcd's files (`convert`) |

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use synod_cli::block_on;
use synod_client::{OpenError, Options, status_of};
use synod_cluster::directory::{Layout, MEMBER_NODE_DIR, MEMBERS_FILE};
use synod_codec::Hash;
use synod_engine::{ClusterId, NodeId};
use synod_engines::EngineName;
use synod_error::{ErrorMessage, bail, message};
use synod_kv_etcd::unused_member_id;
use synod_runtime::{IdentityError, Lock, Resolver};
use synod_tls::Connector;

use super::Program;
use super::flags::{Flags, Url};
pub(super) use convert::Seed;

mod convert;
mod reopen;

const ASK_TIMEOUT_MS: u64 = 5_000;
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Members {
    pub(super) cluster: u64,
    pub(super) own_id: u64,
    /// Whether this member was added to a running cluster.
    pub(super) joins: bool,
    pub(super) all: Vec<Member>,
    /// Whether the node's directory was created with data. It must not start empty then.
    #[serde(default)]
    is_seeded: bool,
    /// Whether the node's directory has had an identity. If it has none, its disk is missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    had_identity: bool,
    /// The fingerprint of the files of etcd that this member started from.
    #[serde(default)]
    origin: Option<u64>,
    /// The value of `--initial-advertise-peer-urls` at the last start.
    #[serde(default)]
    advertised: Option<Url>,
    #[serde(skip)]
    work: Work,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) peer_url: Url,
}

/// The change to the node's directory that precedes the start.
#[derive(Default)]
enum Work {
    #[default]
    None,
    Create(Box<Seed>),
    ForceNewCluster,
}

/// The flags that describe a new cluster.
pub struct Founders<'a> {
    /// `--name`
    pub name: &'a str,
    /// `--initial-cluster`
    pub cluster: Option<&'a str>,
    /// `--initial-cluster-token`
    pub token: Option<&'a str>,
    /// `--initial-advertise-peer-urls`
    pub advertised: Option<&'a str>,
}

impl Members {
    /// Reads the members from the data directory, or else from the flags. Changes nothing.
    pub(super) fn find(flags: &Flags, name: &str, data_dir: &Path) -> Result<Self, ErrorMessage> {
        let advertised = flags.text("initial-advertise-peer-urls").and_then(Url::parse);
        let mut members = match Layout::of(data_dir) {
            None if convert::is_unfinished(data_dir) => {
                let dir = data_dir.display();
                bail!("the restore into {dir} was interrupted; empty it, and repeat");
            }
            None => Self::found(flags, name)?,
            Some(Layout::Member) => Self::reopen(flags, data_dir, advertised.as_ref())?,
            Some(Layout::Etcd) => Self::convert(flags, name, data_dir)?,
            Some(layout) => {
                bail!(
                    "{} holds {layout}, so it is no --data-dir for etcd; `synod restore FILE \
                     --data-dir DIR` creates one from a snapshot or a backup",
                    data_dir.display()
                );
            }
        };
        if flags.text("name").is_some() {
            name.clone_into(&mut members.own_mut().name);
        }
        Ok(Self { advertised, ..members })
    }

    fn found(flags: &Flags, name: &str) -> Result<Self, ErrorMessage> {
        let joins = match flags.text("initial-cluster-state") {
            None | Some("new") => false,
            Some("existing") => true,
            Some(_) => return Err(flags.invalid("initial-cluster-state", "new or existing")),
        };
        if flags.is_on("force-new-cluster") {
            tracing::warn!("--force-new-cluster has no effect, as in etcd: --data-dir has no data");
        }
        let members = Self::of(&Founders {
            name,
            cluster: flags.text("initial-cluster"),
            token: flags.text("initial-cluster-token"),
            advertised: flags.text("initial-advertise-peer-urls"),
        })?;
        if joins { members.ask_running(flags) } else { Ok(members) }
    }

    /// The members of a new cluster.
    pub(super) fn of(founders: &Founders<'_>) -> Result<Self, ErrorMessage> {
        let Founders { name, advertised, .. } = *founders;
        let alone = format!("{name}={}", advertised.unwrap_or(DEFAULT_PEER_URL));
        let entry = |entry: &str| {
            let (name, url) = entry.trim().split_once('=')?;
            Some((name.to_owned(), Url::parse(url)?))
        };
        let entries = founders.cluster.unwrap_or(&alone).split(',');
        let entries = entries.filter(|entry| !entry.trim().is_empty()).map(entry);
        let expected = "--initial-cluster must be a list of NAME=URL, with one URL for each member";
        let mut entries = entries.collect::<Option<Vec<_>>>().ok_or(expected)?;
        entries.sort_by(|one, other| one.0.cmp(&other.0));
        let names: BTreeSet<_> = entries.iter().map(|(name, _)| name).collect();
        let addresses: BTreeSet<_> = entries.iter().map(|(_, url)| &url.address).collect();
        if names.len() < entries.len() || addresses.len() < entries.len() {
            return Err(expected.into());
        }
        if entries.iter().any(|(_, url)| url.is_https != entries[0].1.is_https) {
            bail!("--initial-cluster mixes http and https, which is not supported");
        }

        // Every member computes the same ids from the same flags.
        let mut cluster = Hash::default();
        cluster.update(founders.token.unwrap_or("etcd-cluster").as_bytes());
        entries.iter().for_each(|(name, url)| cluster.update(format!(",{name}={url}").as_bytes()));
        let all: Vec<_> = (1..)
            .zip(entries)
            .map(|(id, (name, peer_url))| Member { id, name, peer_url })
            .collect();
        let own = all.iter().find(|member| member.name == name);
        let own =
            own.ok_or_else(|| format!("--initial-cluster has no member {name:?} (--name)"))?;
        if let Some(url) = advertised.filter(|url| !is_same_peer(url, &own.peer_url)) {
            bail!(
                "--initial-advertise-peer-urls is {url:?}, and must be {}, as in --initial-cluster",
                own.peer_url
            );
        }
        Ok(Self { cluster: cluster.finish(), own_id: own.id, all, ..Self::default() })
    }

    /// Replaces the computed ids by those of the running cluster. Leaves out members that are down.
    fn ask_running(self, flags: &Flags) -> Result<Self, ErrorMessage> {
        let tls = super::network::peer_tls(flags, self.own().peer_url.is_https)?;
        let (mut cluster, mut all) = (None, Vec::new());
        let mut why = "it names no other member".to_owned();
        let (mut own, others): (Vec<_>, _) =
            self.all.into_iter().partition(|member| member.id == self.own_id);
        for member in others {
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

        let own = own.pop().expect("checked when it was read");
        let taken = Vec::from_iter(all.iter().map(|member| member.id));
        let own_id = unused_member_id(&own.peer_url.to_string(), &taken).0;
        all.push(Member { id: own_id, ..own });
        Ok(Self { cluster: cluster.0, own_id, joins: true, all, ..Self::default() })
    }

    pub(super) fn own(&self) -> &Member {
        self.all.iter().find(|member| member.id == self.own_id).expect("checked when it was read")
    }

    fn own_mut(&mut self) -> &mut Member {
        let own_id = self.own_id;
        self.all.iter_mut().find(|member| member.id == own_id).expect("checked when it was read")
    }

    /// Prepares the data directory for the start, and keeps the members for later ones.
    pub(super) fn save(mut self, data_dir: &Path, program: &Program) -> Result<Self, ErrorMessage> {
        synod_runtime::private::restrict_umask();
        synod_io::file::create_dir_durably(data_dir).map_err(unwritten(data_dir))?;
        match std::mem::take(&mut self.work) {
            Work::None => {}
            Work::Create(seed) => self.create(data_dir, &seed, program)?,
            Work::ForceNewCluster => {
                let cluster = (program.refound)(data_dir.join(MEMBER_NODE_DIR))
                    .map_err(|failure| format!("--force-new-cluster: {}", failure.what))?;
                self.stand_alone(cluster);
                warn_of_forced_cluster();
            }
        }

        self.write(data_dir)?;
        if self.is_seeded {
            convert::finish(data_dir)?;
        }
        reopen::forget_peer_urls(data_dir);

        // The node's start reports an unusable directory. On a full disk, a later start takes note.
        if !self.had_identity && self.create_identity(data_dir).is_ok() {
            self.had_identity = true;
            self.write(data_dir).ok();
        }
        Ok(self)
    }

    /// Gives the node's directory its identity, unless it has one.
    fn create_identity(&self, data_dir: &Path) -> Result<(), IdentityError> {
        let engine = EngineName::default().written();
        let lock = Lock::take(&data_dir.join(MEMBER_NODE_DIR))?;
        lock.identity(ClusterId(self.cluster), NodeId(self.own_id), engine, self.joins).map(drop)
    }

    fn write(&self, data_dir: &Path) -> Result<(), ErrorMessage> {
        // A restart changes no file as a rule, so that it works on a full disk.
        let file = data_dir.join(MEMBERS_FILE);
        let json = serde_json::to_vec_pretty(self).expect("members are JSON");
        if std::fs::read(&file).ok().as_ref() != Some(&json) {
            synod_io::file::write_durably(&file, &json).map_err(unwritten(&file))?;
        }
        Ok(())
    }

    /// Forgets the other members, because this one belongs to a new `cluster`.
    fn stand_alone(&mut self, cluster: ClusterId) {
        let own_id = self.own_id;
        self.all.retain(|member| member.id == own_id);
        self.cluster = cluster.0;
    }
}

/// Whether `advertised` leads to `listed`. As in etcd, one may be a name and the other its address.
fn is_same_peer(advertised: &str, listed: &Url) -> bool {
    let addresses = |url: &Url| Resolver::default().find(&url.address).unwrap_or_default();
    Url::parse(advertised).filter(|url| url.is_https == listed.is_https).is_some_and(|url| {
        url == *listed || addresses(&url).iter().any(|address| addresses(listed).contains(address))
    })
}

fn warn_of_forced_cluster() {
    tracing::warn!(
        "this member is now a cluster of its own, without the writes that only the others had; \
         remove --force-new-cluster before its next start"
    );
}

fn unwritten(path: &Path) -> impl FnOnce(std::io::Error) -> ErrorMessage + use<> {
    let path = PathBuf::from(path);
    move |error| message!("cannot write {}: {error}", path.display())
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
        (None, Err(error)) => error.other_cluster().ok_or(error)?,
        (_, Err(error)) => return Err(error),
    };
    Ok((cluster, status_of(address, &options(cluster)).await?.log.node))
}
