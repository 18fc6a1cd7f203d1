//! `synod connect`: lets the commands of a laptop's user reach a cluster.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::Args;
use futures_util::future::select_ok;
use serde_json::json;
use synod_auth_server::folder::{CA, Folder};
use synod_auth_server::wire::{Directory, Join, Me, token_id};
use synod_cli::exit::{Exit, Result};
use synod_cli::output::print_json;
use synod_cli::{block_on, hosting, outln};
use synod_cluster::config::{Cluster, TlsSettings};
use synod_cluster::layout::CLUSTER_FILE;
use synod_tls::{Connector, Tls};

use super::admission::Verified;
use super::home::Home;
use super::{failed, refused};
use synod_auth_cli::nodes::Nodes;
use synod_auth_cli::token::{Kind, Token, TokenArgs};

/// The file that names the cluster to which the folder's keys belong.
pub(super) const LINEAGE_FILE: &str = "connected-to";
const TIMEOUT: Duration = Duration::from_secs(10);
/// Duration of a command that may have waited for a member that no longer exists.
const SLOW: Duration = Duration::from_secs(1);
/// Age from which the list of members is refreshed after any command.
const STALE: Duration = Duration::from_secs(3_600);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

/// The arguments of `synod connect`.
#[derive(Args, Debug)]
#[command(
    after_help = "Without a member and a token, the command updates the members' addresses and the authority."
)]
pub(crate) struct ConnectArgs {
    #[command(flatten)]
    token: TokenArgs,
    /// The folder for the key and the addresses [default: ~/.config/synod]
    #[arg(long, value_name = "DIR")]
    config_dir: Option<PathBuf>,
    /// Print JSON, for programs
    #[arg(long)]
    pub(crate) json: bool,
}

pub(crate) async fn run(args: ConnectArgs) -> Result<Exit> {
    let home = Home::of_user(args.config_dir.as_deref())?;
    if home.node_file().exists() || home.is_worker() {
        return Err(refused(format!(
            "{} belongs to a machine of a cluster; name another --config-dir",
            home.dir.display()
        )));
    }
    match args.token.read()? {
        Some((members, token)) => enrol(&home, &members, &token).await?,
        None if home.cluster_file().exists() => {}
        None => {
            return Err(refused(
                "give a member's address and a token; `synod access invite --user USER` prints both",
            ));
        }
    }

    // This takes the path of all later commands.
    let cluster = Cluster::read(&home.cluster_file())?;
    let tls = cluster.tls.ok_or_else(|| failed("cluster.toml has no [tls]"))?;
    Connector::new(Tls::client(tls.files()).map_err(failed)?).install();
    let nodes =
        Nodes::new(cluster.nodes.into_iter().map(|node| node.client).collect(), TIMEOUT, args.json);
    let directory: Directory = nodes.ask("directory", "null").await?;
    let Me { user, .. } = nodes.ask("me", "").await?;

    store(&home, &directory, relative_to(&home.folder, tls))?;
    if args.json {
        print_json(&json!({ "user": user, "cluster_file": home.cluster_file() }));
    } else {
        outln!("Your commands now reach the cluster as {}.", user.unwrap_or_default());
        home.note_cluster_file();
    }
    Ok(Exit::Done)
}

/// Updates a laptop's list of members after a command that took `elapsed`, if the list may be out of
/// date. A replaced member would delay every later command. After a failure, a later command tries again.
pub fn refresh_members(elapsed: Duration) -> Option<()> {
    let folder = Folder(hosting::joined_folder().filter(|dir| dir.join(LINEAGE_FILE).exists())?);
    let file = fs::File::open(folder.0.join(CLUSTER_FILE)).ok()?;
    let age = file.metadata().and_then(|file| file.modified()).ok()?.elapsed();
    if elapsed < SLOW && age.is_ok_and(|age| age < STALE) {
        return None;
    }
    file.set_modified(SystemTime::now()).ok();

    // All members are asked at once, so that a dead one costs no time.
    let cluster = folder.cluster().filter(|cluster| !cluster.nodes.is_empty())?;
    let requests = cluster.nodes.iter().map(|node| {
        let member = Nodes::new(vec![node.client.clone()], REFRESH_TIMEOUT, false);
        Box::pin(async move { member.ask::<Directory>("directory", "null").await })
    });
    let (directory, _) = block_on(select_ok(requests)).ok()?;
    let tls = cluster.tls.clone().filter(|_| directory.cluster == cluster.cluster)?;
    folder.store_cluster(&directory, relative_to(&folder, tls)).ok()
}

fn relative_to(folder: &Folder, mut tls: TlsSettings) -> TlsSettings {
    for path in [&mut tls.ca].into_iter().chain(&mut tls.cert).chain(&mut tls.key) {
        *path = path.strip_prefix(&folder.0).map_or(path.clone(), PathBuf::from);
    }
    tls
}

fn store(home: &Home, directory: &Directory, tls: TlsSettings) -> Result<()> {
    let stored = home.folder.write(CA, &directory.authority);
    stored.and_then(|()| home.folder.store_cluster(directory, tls)).map_err(failed)
}

async fn enrol(home: &Home, members: &[String], token: &Token) -> Result<()> {
    if token.kind != Kind::User {
        return Err(refused("this token is for a machine: use it with `synod join`"));
    }
    let cluster = Verified::of(members, token).await?;
    let lineage = format!("{:016x}\n", cluster.lineage);
    if home.folder.read(LINEAGE_FILE).map_err(failed)?.is_some_and(|own| own != lineage) {
        let folder = home.folder.0.display();
        return Err(refused(format!(
            "{folder} has the key for another cluster; delete it, or name another --config-dir"
        )));
    }

    // Each token has its own key, so a repetition finds it, and the old login lasts until the new one works.
    let _lock = home.create()?;
    let id = token_id(&token.digest());
    let [cert, key] = ["pem", "key"].map(|ending| format!("{id}.{ending}"));
    let public_key = home.folder.key_in(&key).map_err(failed)?.public();
    let join = Join { key: public_key, ..Join::default() };
    let welcome = cluster.admit(join).await.inspect_err(|failure| {
        if failure.exit == Exit::NotDone && !home.folder.0.join(&cert).exists() {
            fs::remove_file(home.folder.0.join(&key)).ok();
        }
    })?;

    let written = home.folder.write(LINEAGE_FILE, &lineage);
    written.and_then(|()| home.folder.write(&cert, &welcome.certificate)).map_err(failed)?;
    let old = home.folder.cluster().and_then(|cluster| cluster.tls?.files().own);
    let tls = TlsSettings {
        ca: CA.into(),
        cert: Some(cert.into()),
        key: Some(key.clone().into()),
        revoked: None,
        accept_plain: false,
    };
    store(home, &welcome.directory, tls)?;
    if let Some((old_cert, old_key)) =
        old.filter(|(_, old)| !old.ends_with(&key) && old.starts_with(&home.folder.0))
    {
        fs::remove_file(old_cert).and(fs::remove_file(old_key)).ok();
    }
    Ok(())
}
