//! The check before a copy: what ZooKeeper's tree and settings need, against what this cluster offers.

use std::collections::BTreeSet;
use std::path::Path;

use serde::Deserialize;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::moving::{Findings, Match, MoveArgs};
use synod_zookeeper_client::{Client, Offered};
use synod_zookeeper_core::{CONFIG, Error, Node, Request, State, Tree, parent};

use super::compare;

/// The gaps that `--accept` takes.
pub(super) const GAPS: [&str; 11] = [
    "acl-schemes",
    "kerberos",
    "sasl",
    "tls",
    "skip-acl",
    "logins",
    "limits",
    "large-nodes",
    "settings",
    "memory",
    "disk",
];

/// A version that a node reaches only after 2^32 - 2 writes. -1 would match any version.
const NO_VERSION: i32 = -2;

/// The keys of `[zookeeper]` that the check compares, as far as ZooKeeper's configuration sets them.
#[derive(Deserialize)]
struct Wanted {
    required_schemes: Option<Vec<String>>,
    sasl_file: Option<String>,
    tls: Option<String>,
    tls_listen: Option<String>,
    max_request_bytes: Option<i64>,
    max_session_timeout_ms: Option<i64>,
}

/// Checks the ACLs and the sizes of the nodes.
pub(super) fn tree(state: &State, offered: &Offered, findings: &mut Findings<'_>) {
    let identities = || state.tree.acls().flat_map(|acl| acl.iter()).map(|entry| &entry.identity);
    let has = |scheme: &str| identities().any(|identity| identity.scheme == scheme);

    let is_known = |scheme: &&str| ["world", "digest", "ip", "x509", "sasl"].contains(scheme);
    let unknown: BTreeSet<_> =
        identities().map(|identity| &*identity.scheme).filter(|scheme| !is_known(scheme)).collect();
    if !unknown.is_empty() {
        let what = format!(
            "ACLs have the schemes {unknown:?} of other providers, with which no client can log in"
        );
        findings.gap("acl-schemes", what, "Change these ACLs in ZooKeeper");
    }
    // A principal keeps its host or realm unless ZooKeeper is set to remove them.
    if let Some(principal) =
        identities().find(|identity| identity.scheme == "sasl" && identity.id.contains(['@', '/']))
    {
        let what = format!(
            "ACLs name {:?}, which looks like a principal of Kerberos, and synod has no Kerberos",
            principal.id
        );
        findings.gap(
            "kerberos",
            what,
            "Move these clients to DIGEST-MD5 under the same names, and accept",
        );
    }

    if has("sasl") && !offered.sasl {
        let what = "ACLs name users of SASL, and synod has no such login";
        findings.gap("sasl", what, "Set `sasl_file` under [zookeeper]");
    }
    if has("x509") && !offered.tls {
        let what = "ACLs name certificates, and synod has no TLS";
        findings.gap("tls", what, "Set `tls` and its stores under [zookeeper]");
    }
    if offered.skip_acl && identities().any(|identity| identity.scheme != "world") {
        let what = "synod checks no ACL, so protected nodes are open to all";
        findings.gap("skip-acl", what, "Remove `skip_acl` or `skipACL` from its settings");
    }
    let sizes = state.tree.nodes(None).map(|(path, node)| (path.len() + node.bytes().len(), path));
    let limit = offered.max_request_bytes;
    if let Some((size_bytes, path)) = sizes.max()
        && size_bytes > limit
    {
        let what = format!("{path} has {size_bytes} bytes, and synod refuses writes above {limit}");
        findings.gap("large-nodes", what, "Raise `max_request_bytes` under [zookeeper]");
    }
}

/// Checks the settings in ZooKeeper's file `zoo.cfg`.
pub(super) fn settings(config: Option<&Path>, offered: &Offered, findings: &mut Findings<'_>) {
    let Some(config) = config else {
        return findings.not_checked("required logins, TLS and limits; name zoo.cfg with --config");
    };
    let (wanted, refusals) = match crate::serve::settings_of::<Wanted>(config) {
        Ok((wanted, refusals)) => (Some(wanted), refusals),
        Err(why) => (None, vec![why.to_string()]),
    };
    if !refusals.is_empty() {
        findings.gap(
            "settings",
            format!("synod cannot follow {}: {}", config.display(), refusals.join("; ")),
            "Make sure that no client depends on this, and accept",
        );
    }
    let Some(wanted) = wanted else {
        return findings.not_checked("the other settings in that file");
    };
    findings.not_checked(
        "flags of ZooKeeper's JVM, unless they are in this command's SERVER_JVMFLAGS or JVMFLAGS",
    );

    if let Some(required) = wanted.required_schemes
        && required != offered.required_schemes
    {
        let required = json!(required);
        let own = json!(offered.required_schemes);
        let what = format!(
            "ZooKeeper serves only clients that log in with {required}, and synod requires {own}"
        );
        findings.gap("logins", what, "Set `required_schemes` under [zookeeper]");
    }
    if wanted.sasl_file.is_some() && !offered.sasl {
        let what = "ZooKeeper has logins with SASL, and synod has none";
        findings.gap("sasl", what, "Set `sasl_file` under [zookeeper]");
    }
    let wants_tls = wanted.tls.is_some() || wanted.tls_listen.is_some();
    if wants_tls && !offered.tls || wanted.tls.as_deref() == Some("require") && offered.plain {
        let what = "synod lacks ZooKeeper's TLS, or also serves clients without it";
        findings.gap("tls", what, "Set `tls` and its stores under [zookeeper]");
    }
    for (key, old, new) in [
        ("max_request_bytes", wanted.max_request_bytes, offered.max_request_bytes as i64),
        (
            "max_session_timeout_ms",
            wanted.max_session_timeout_ms,
            offered.max_session_timeout_ms.into(),
        ),
    ] {
        if let Some(old) = old.filter(|old| *old > new) {
            let what = format!("ZooKeeper allows {old}, and synod has `{key}` = {new}");
            findings.gap("limits", what, "Raise it under [zookeeper]");
        }
    }
}

/// Checks that the `present` tree is empty, or may be replaced.
pub(super) fn target(
    (state, present): (&State, &State),
    args: &MoveArgs,
    findings: &mut Findings<'_>,
) {
    let count = added_paths(present).len();
    if count == 0 {
        return;
    } else if !args.replaces() {
        let what = format!("synod has {count} nodes");
        return findings.obstacle("not-empty", what, "If they are from a rehearsal, add --replace");
    }

    let comparison = compare::run(state, present);
    let count = comparison.count(Match::Extra);
    let what = format!("only synod has {count} nodes: {}", comparison.names(Match::Extra));
    match count {
        0 => {}
        _ if args.delete_extra => findings.fact(what),
        _ => findings.obstacle(
            "extra",
            what,
            "An import replaces the whole tree, so add --delete-extra",
        ),
    }
}

/// Checks that `session` may delete all nodes of the `present` tree.
pub(super) async fn deletions(
    present: &State,
    session: &Client,
    findings: &mut Findings<'_>,
) -> Result<()> {
    // Only the server knows the super users, and this client's address and certificate. It checks
    // the parent's ACL before the version, so a deletion with a wrong version tests each ACL.
    let mut tested = BTreeSet::new();
    for path in &added_paths(present) {
        let acl = parent(path).and_then(|parent| present.tree.get(parent)).map(Node::acl);
        if tested.contains(&acl) {
            continue;
        }
        match session.call(&Request::Delete { path, version: NO_VERSION }).await {
            Err(Error::BadVersion) => drop(tested.insert(acl)),
            // The node has expired meanwhile.
            Ok(_) | Err(Error::NoNode) => {}
            Err(Error::NoAuth) => {
                let what = format!("an ACL keeps this command from replacing {path}");
                findings.obstacle("protected", what, "Give --digest of a user in `super_users`");
                break;
            }
            Err(error) => {
                let what = format!("cannot replace {path} in synod: {error}; nothing was changed");
                return Err(Failure::new(Exit::NotDone, what));
            }
        }
    }
    Ok(())
}

/// The paths that an empty tree lacks. Children come before their parents.
pub(super) fn added_paths(state: &State) -> Vec<String> {
    let empty = Tree::default();
    let paths = state.tree.nodes(None).map(|(path, _)| path);
    let mut paths =
        Vec::from_iter(paths.filter(|path| path != CONFIG && empty.get(path).is_none()));
    paths.reverse();
    paths
}
