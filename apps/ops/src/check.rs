//! `synod node --check`: finds the problems that would keep a node from starting on this machine.
//! It changes nothing, and the node may be running.
//!
//! The file itself was validated when it was read. Each check here calls the code that the start
//! calls.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use rustix::fs::{Access, access};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cluster::config::Node;
use synod_cluster::listening::{Listening, check_exposure};
use synod_host::Service;
use synod_runtime::{FaultKind, Resolver, StartError};

use crate::finding::{self, Finding, show};

const GIVE_TO_USER: &str = "give it to the user who runs the node, and check as that user";

type Check = fn(&Node) -> Vec<Finding>;

const CHECKS: [(&str, Check); 6] = [
    ("services", services),
    ("listen", listen),
    ("access", exposure),
    ("nodes", nodes),
    ("dir", dir),
    ("tls", tls),
];

/// Checks the node of the file at `path`.
/// Fails if the node would not start.
pub fn check(path: &Path, node: &Node) -> Result<Exit> {
    let mut problems = 0;
    for (name, check) in CHECKS {
        let findings = check(node);
        problems += findings.iter().filter(|finding| finding.is_problem()).count();
        show(name, &findings);
    }
    match problems {
        0 => Ok(Exit::Done),
        _ => Err(Failure::usage(format!(
            "{}: node {} would not start; nothing was changed",
            path.display(),
            node.id
        ))),
    }
}

fn services(node: &Node) -> Vec<Finding> {
    let services = match Service::hosted_by(node) {
        Ok(services) => services,
        Err(why) => return vec![Finding::problem(why, "correct `services`")],
    };
    let check = |service: &Service| {
        let advice = format!("correct the settings of {}", service.name);
        Some(Finding::problem(service.check(node).err()?, &advice))
    };
    let backups = crate::Backups::of(node).err();
    let backups = backups.map(|failure| Finding::problem(failure.what, "correct that setting"));
    services.iter().filter_map(check).chain(backups).collect()
}

fn listen(node: &Node) -> Vec<Finding> {
    let (client, peer, http) = node.listen();
    let is_here = |address: &SocketAddr| TcpListener::bind((address.ip(), 0)).is_ok();
    let check = |(key, setting): (&str, Option<&str>)| {
        let setting = setting?;
        let why = match Resolver::default().find(setting) {
            Ok(addresses) if addresses.iter().any(is_here) => return None,
            Ok(_) => "is not an address of this host".to_owned(),
            Err(error) => format!("cannot be looked up: {error}"),
        };
        let advice = format!(
            "is `id = {}` meant for this machine? Behind a translated address, set `{key}` under [listen]",
            node.id
        );
        Some(Finding::problem(format!("{key} = {setting:?} {why}"), &advice))
    };
    let settings = [("client", Some(client)), ("peer", Some(peer)), ("http", http)];
    let findings: Vec<_> = settings.into_iter().filter_map(check).collect();
    if !findings.is_empty() {
        return findings;
    }
    let unusable = Listening::check(node, &Resolver::default()).err().filter(|_| !is_running(node));
    let advice = "stop the program that has the port, or choose another";
    Vec::from_iter(unusable.map(|error| Finding::problem(error, advice)))
}

fn exposure(node: &Node) -> Vec<Finding> {
    if let Err(error) = check_exposure(node, &Resolver::default()) {
        return vec![Finding::problem(error, "see docs/operate/security.md")];
    }
    let is_open = !node.requires_tls() && node.plain_access().is_ok_and(|rule| rule.is_insecure());
    let what = "`insecure` is set, so the node serves everyone who reaches it";
    Vec::from_iter(is_open.then(|| Finding::warning(what, "see docs/operate/security.md")))
}

/// Whether a process holds the node's directory, and so probably its ports.
fn is_running(node: &Node) -> bool {
    File::open(node.dir.join("lock")).is_ok_and(|lock| lock.try_lock_shared().is_err())
}

fn nodes(node: &Node) -> Vec<Finding> {
    let (mut findings, mut loopback, mut is_spread) = (Vec::new(), Vec::new(), false);
    for member in &node.nodes {
        let setting = format!("[[node]] id = {}: peer = {:?}", member.id, member.peer);
        match Resolver::default().find(&member.peer) {
            Ok(found) if found.iter().any(|address| address.ip().is_unspecified()) => {
                let advice = "use the address at which other nodes reach this one; [listen] sets the local address";
                findings.push(Finding::warning(format!("{setting} names no host"), advice));
            }
            Ok(found) if found.iter().all(|address| address.ip().is_loopback()) => {
                loopback.push(setting);
            }
            Ok(_) => is_spread = true,
            Err(error) => {
                let what = format!("{setting} cannot be looked up: {error}");
                findings.push(Finding::warning(what, "correct the name; the node keeps trying"));
            }
        }
    }
    findings.extend(loopback.iter().filter(|_| is_spread).map(|setting| {
        let what = format!("{setting} is a loopback address, but other nodes are on other hosts");
        Finding::warning(what, "use an address that the other nodes can reach")
    }));
    findings.extend(finding::voters(node.nodes.len()).filter(|_| !node.join));
    findings
}

fn tls(node: &Node) -> Vec<Finding> {
    let connector = match node.connector() {
        Ok(connector) => connector,
        Err(error) => {
            let advice = "`synod certs` makes the files; check as the user who runs the node";
            return vec![Finding::problem(error, advice)];
        }
    };
    let expiry = connector.tls().and_then(|tls| tls.first_to_expire().warning());
    let expiry = expiry.map(|warning| (warning, "renew it with `synod certs`".to_owned()));
    let warnings = expiry.into_iter().chain(node.tls_warnings(&connector));
    warnings.map(|(what, advice)| Finding::warning(what, &advice)).collect()
}

fn dir(node: &Node) -> Vec<Finding> {
    if let Err(fault) = synod_host::check_volumes(node) {
        let advice = match fault.kind() {
            FaultKind::Inaccessible => GIVE_TO_USER,
            FaultKind::Absent | FaultKind::Damaged => "the node would wait for this volume",
        };
        return vec![Finding::problem(fault, advice)];
    }
    if let Err(error) = node.runtime_config(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).check() {
        let advice = match error {
            StartError::Limits(_) => "correct [limits]",
            _ if error.kind() == Some(FaultKind::Inaccessible) => GIVE_TO_USER,
            _ => "`dir`, `id`, `cluster` and `engine` must be those that the data was made with",
        };
        return vec![Finding::problem(error, advice)];
    }
    // A missing directory would be created in its nearest existing ancestor.
    let there = node.dir.ancestors().find(|dir| dir.exists()).unwrap_or(Path::new("."));
    // A start as another user, such as root, leaves these to that user.
    let inside = ["lock", "log", "blobs"].map(|name| node.dir.join(name));
    let paths =
        [there].into_iter().chain(inside.iter().map(|path| &**path).filter(|path| path.exists()));
    let unwritable = paths.filter_map(|path| {
        let needed = if path.is_dir() { Access::EXEC_OK } else { Access::READ_OK };
        let error = access(path, Access::WRITE_OK | needed).err()?;
        let what = format!("{} cannot be written: {error}", path.display());
        Some(Finding::problem(what, GIVE_TO_USER))
    });
    unwritable.collect()
}
