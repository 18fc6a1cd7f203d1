//! `synod connect`: lets the commands of a laptop's user reach a cluster.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use synod_auth_server::folder::CA;
use synod_auth_server::wire::{Directory, token_id};
use synod_cli::exit::{Exit, Result};
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_cluster::config::{Cluster, TlsSettings};
use synod_tls::{Connector, Tls};

use super::admission::Verified;
use super::home::Home;
use super::{failed, refused};
use crate::nodes::Nodes;
use crate::token::{Kind, Token, TokenArgs};

/// The file that names the cluster to which the folder's keys belong.
pub(super) const LINEAGE_FILE: &str = "connected-to";
const TIMEOUT: Duration = Duration::from_secs(10);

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
    let mut tls = cluster.tls.ok_or_else(|| failed("cluster.toml has no [tls]"))?;
    Connector::new(Tls::client(tls.files()).map_err(failed)?).install();
    let nodes =
        Nodes::new(cluster.nodes.into_iter().map(|node| node.client).collect(), TIMEOUT, args.json);
    let directory: Directory = nodes.ask("directory", "null").await?;
    let me: serde_json::Value = nodes.ask("me", "").await?;

    for path in [&mut tls.ca].into_iter().chain(&mut tls.cert).chain(&mut tls.key) {
        *path = path.strip_prefix(&home.folder.0).map_or(path.clone(), PathBuf::from);
    }
    store(&home, &directory, tls)?;
    if args.json {
        print_json(&json!({ "user": me["user"], "cluster_file": home.cluster_file() }));
    } else {
        outln!(
            "Your commands now reach the cluster as {}.",
            me["user"].as_str().unwrap_or_default()
        );
        home.note_cluster_file();
    }
    Ok(Exit::Done)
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
    let welcome = cluster.admit(public_key, None, None, None).await.inspect_err(|failure| {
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
