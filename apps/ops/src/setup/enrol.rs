//! Gets a machine its keys and its node's file: the step from *new* to *admitted* in [`join`](super::join).

use std::fs;
use std::path::Path;

use synod_auth_server::folder::Folder;
use synod_auth_server::wire::{Join, Welcome};
use synod_cli::exit::{Exit, Result};
use synod_cli::note;
use synod_cluster::config::{Member, Node};
use synod_rights::trust::Holder;

use super::admission::{Verified, rejected};
use super::home::{Home, REPLACES_FILE};
use super::init::{new_table, node_of, set_names};
use super::join::JoinArgs;
use super::proof::Proof;
use super::{address, failed, refused, task_settings};
use synod_auth_cli::token::Token;

/// Has the cluster record this machine's key, and returns its node. `earlier` is the node that an
/// earlier run has written, and `members` are the addresses that the user has given.
pub(super) async fn enrol(
    args: &JoinArgs,
    home: &Home,
    members: &[String],
    token: &Token,
    earlier: Option<Node>,
) -> Result<Node> {
    let moved = match &earlier {
        Some(node) => address::moved(&args.machine, node)?,
        None => None,
    };
    let me = match moved.as_ref().or(earlier.as_ref()) {
        Some(node) => node.me().clone(),
        None => choose_address(args, home, members)?,
    };

    let Some(cluster) = verify(home, members, token).await? else {
        if moved.is_some() {
            return Err(address::needs_token());
        }
        // The token has ended, but the machine has a key. If it had no node at the start of this
        // command, another command has written one since.
        return earlier.ok_or_else(|| failed("another command is setting up this machine"));
    };

    // The services, and so the ports, are known only now. A node that could not listen must fail
    // before the cluster records it.
    let proof = match (&earlier, &moved) {
        (None, _) => Proof::of_node(&draft(args, home, &me, &cluster, members)?).await?,
        (Some(_), Some(moved)) => Proof::of_node(moved).await?,
        (Some(_), None) => Proof::none(&me.client),
    };

    // The key is on disk before the cluster sees it. The cluster gives a known key its earlier id, so
    // a repetition after an interruption admits no second node.
    let _lock = home.create()?;
    let node = earlier.as_ref().map(|node| node.id);
    let join = Join { node, replaces: args.replace, ..Join::default() };
    let welcome = admit_machine(home, cluster, proof, join).await?;
    store(home, &welcome)?;
    if let Some(old) = args.replace {
        home.write(REPLACES_FILE, &old.to_string())?;
    }
    if earlier.is_none() || args.replace.is_some() {
        let dir = earlier.as_ref().map_or(&home.data, |node| &node.dir);
        task_settings::inherit(dir, &welcome.directory.task_settings, task_settings::OF_MEMBERS)?;
    }

    // The node's file comes last: a run without a token takes it as proof that the rest exists.
    let node = match (earlier, moved) {
        (Some(node), None) => return Ok(node),
        (_, Some(moved)) => moved,
        (None, None) => Node {
            listen: address::listen_section(&me, args.machine.listen),
            ..new_node(home, welcome, &me.client, args.replace)?
        },
    };
    home.write_node(&node)?;
    Ok(node)
}

/// Has the cluster record the machine's key, and answers its call meanwhile.
pub(super) async fn admit_machine(
    home: &Home,
    cluster: Verified,
    proof: Proof,
    join: Join,
) -> Result<Welcome> {
    let is_new = home.folder.public_key().is_err();
    let key = home.folder.make_key().map_err(failed)?;
    let address = Some(proof.address.clone());
    let join = Join { key: key.public(), address, ports: proof.ports(), ..join };
    let admitted = proof.during(&key, cluster.admit(join)).await?;

    // The folder makes a machine look like a part of a cluster. An older key stays, as does one after
    // an unknown outcome, because the cluster may have recorded it.
    if is_new
        && admitted.as_ref().is_err_and(|failure| failure.exit == Exit::NotDone)
        && let Some(file) = Folder::settings(&home.folder.0).key
    {
        fs::remove_file(file).and_then(|()| fs::remove_dir(&home.folder.0)).ok();
    }
    admitted
}

/// A node that listens as the new one will. Its ids do not affect that.
fn draft(
    args: &JoinArgs,
    home: &Home,
    me: &Member,
    cluster: &Verified,
    members: &[String],
) -> Result<Node> {
    let mut node =
        node_of(new_table(1, cluster.services.clone())?, home, me.id, std::slice::from_ref(me))?;
    node.listen = address::listen_section(me, args.machine.listen);

    // A node whose name means loopback also listens at the address from which it reaches the others.
    for (id, address) in (me.id + 1..).zip(members) {
        node.nodes.push(Member { id, client: address.clone(), peer: address.clone(), http: None });
    }
    Ok(node)
}

/// The addresses of a new machine. Checks that its folders and the node's own ports are free.
fn choose_address(args: &JoinArgs, home: &Home, members: &[String]) -> Result<Member> {
    home.check_unused()?;
    let host = match &args.machine.address {
        Some(typed) => typed.clone(),
        None => address::towards(members)?,
    };
    let me = address::member(1, &address::with_port(&host)?)?;
    address::check_free(&me, args.machine.listen)?;
    Ok(me)
}

/// Verifies the cluster, and refuses one that is not the cluster of the machine's keys. Returns `None`
/// if the token has ended and the machine has a key from an earlier run, so that the command can be repeated.
pub(super) async fn verify(
    home: &Home,
    members: &[String],
    token: &Token,
) -> Result<Option<Verified>> {
    let cluster = match Verified::unless_ended(members, token).await? {
        Ok(cluster) => cluster,
        Err(why) if home.node_file().exists() || home.is_worker() => {
            note!("This machine goes on with its own key: {why}.");
            return Ok(None);
        }
        Err(why) => return Err(rejected(why)),
    };

    // A roster of version 0 has not been replicated, so it binds the machine to no cluster.
    if let Ok(Some(roster)) = home.folder.roster()
        && roster.version > 0
        && roster.lineage != cluster.lineage
    {
        let dir = home.dir.display();
        return Err(refused(format!(
            "this machine belongs to another cluster; stop it, and move {dir} and its data away"
        )));
    }
    cluster.check_published(token.kind).await?;
    Ok(Some(cluster))
}

/// Stores the keys and the addresses that a machine has got.
pub(super) fn store(home: &Home, welcome: &Welcome) -> Result<()> {
    let Welcome { directory, certificate, authority_key, .. } = welcome;
    let roster =
        directory.roster.as_ref().ok_or_else(|| failed("the cluster has sent no roster"))?;

    // Only a member gets the authority's key.
    if let Some(key) = authority_key {
        home.folder.store_authority_key(key).map_err(failed)?;
    }
    home.folder.store_certificate(certificate).map_err(failed)?;
    home.folder.store_cluster(directory, Folder::settings(Path::new(""))).map_err(failed)?;
    home.folder.store_roster(roster).map_err(failed)
}

/// The configuration of a node that the cluster has just admitted.
fn new_node(
    home: &Home,
    welcome: Welcome,
    client_address: &str,
    replaced: Option<u64>,
) -> Result<Node> {
    let Welcome { directory, holder: Holder::Member { node: id, .. }, .. } = welcome else {
        return Err(failed("the cluster has not recorded a member"));
    };

    // The cluster may still list a dead member at this address, and a file has each address once.
    let mut nodes = directory.nodes;
    nodes.retain(|other| {
        other.id != id && other.client != client_address && Some(other.id) != replaced
    });
    nodes.push(address::member(id, client_address)?);

    // With `join`, the node waits to be added. Without it, it would found a cluster of its own.
    let mut table = new_table(directory.cluster, directory.services)?;
    table.insert("join".into(), true.into());
    table.insert("engine".into(), directory.engine.name().into());
    set_names(&mut table, &directory.names);
    node_of(table, home, id, &nodes)
}
