//! The commands that describe the cluster as Sentinel does. The leader is the master.
//!
//! A description has only those of Sentinel's fields that have a true value here.

use synod_engine::NodeId;
use synod_error::ErrorMessage;
use synod_redis_keyspace::Reply;

use super::Session;
use crate::client::{shown, subcommand};
use crate::durable::directory::{Card, View, fail_over};
use crate::durable::node::Node;
use crate::session::endpoint;

const SUBCOMMANDS: [&str; 8] = [
    "GET-MASTER-ADDR-BY-NAME <name>",
    "MASTERS",
    "MASTER <name>",
    "REPLICAS <name>",
    "SENTINELS <name>",
    "MYID",
    "CKQUORUM <name>",
    "FAILOVER <name>",
];

/// Clients try the next sentinel after an error, but some believe a description that says "down".
const NO_LEADER: &str = "IDONTKNOW this node reaches no leader; ask another sentinel";

type Fields = Vec<(&'static str, String)>;

/// The subcommand, with Valkey's names replaced by Redis's.
fn canonical(name: &str) -> &str {
    match name {
        "get-primary-addr-by-name" => "get-master-addr-by-name",
        "primaries" => "masters",
        "primary" => "master",
        "slaves" => "replicas",
        other => other,
    }
}

/// The id of a node's sentinel. It stays across restarts, as Sentinel's does.
pub(super) fn sentinel_id(own: &Node, node: NodeId) -> String {
    format!("{:024x}{:016x}", own.cluster, node.0)
}

/// The other nodes whose port for Sentinel is open, with its address and whether they are connected.
pub(super) fn other_sentinels<'a>(
    own: &Node,
    view: &'a View,
) -> impl Iterator<Item = (NodeId, &'a str, bool)> {
    let others = view.cards().filter(|(card, _)| card.node != own.id);
    others.filter_map(|(card, is_up)| Some((card.node, card.sentinel_address.as_deref()?, is_up)))
}

/// The fields that every description starts with.
fn instance(name: String, address: &str, run_id: String, kind: &str, is_up: bool) -> Fields {
    let (host, port) = endpoint(address);
    let flags = if is_up { kind.into() } else { format!("s_down,{kind},disconnected") };
    vec![
        ("name", name),
        ("ip", host.into()),
        ("port", port.to_string()),
        ("runid", run_id),
        ("flags", flags),
    ]
}

fn run_id(card: &Card) -> String {
    format!("{:040x}", card.run_id)
}

fn master(own: &Node, view: &View) -> Fields {
    let name = own.settings.master_name().into();
    let mut fields = instance(name, &view.leader.address, run_id(&view.leader), "master", true);
    fields.extend([
        ("role-reported", "master".into()),
        ("config-epoch", view.epoch.to_string()),
        ("num-slaves", view.replicas().count().to_string()),
        ("num-other-sentinels", other_sentinels(own, view).count().to_string()),
        ("quorum", view.quorum().to_string()),
    ]);
    fields
}

fn replicas(view: &View) -> Vec<Fields> {
    let (host, port) = endpoint(&view.leader.address);
    let described = view.replicas().map(|(follower, card)| {
        let name = card.address.clone();
        let mut fields = instance(name, &card.address, run_id(card), "slave", follower.is_up());
        fields.extend([
            ("master-link-status", if follower.is_connected { "ok" } else { "err" }.into()),
            ("master-host", host.into()),
            ("master-port", port.to_string()),
            // Priority 0 means that a replica is never promoted, and 100 is Redis's default.
            ("slave-priority", if follower.may_lead { "100" } else { "0" }.into()),
            ("slave-repl-offset", follower.offset.to_string()),
        ]);
        fields
    });
    described.collect()
}

fn sentinels(own: &Node, view: &View) -> Vec<Fields> {
    let described = other_sentinels(own, view).map(|(node, address, is_up)| {
        let id = sentinel_id(own, node);
        instance(id.clone(), address, id, "sentinel", is_up)
    });
    described.collect()
}

fn write_fields(fields: &Fields, reply: &mut Reply<'_>) {
    reply.map(fields.len());
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

fn write_list(list: &[Fields], reply: &mut Reply<'_>) {
    reply.array(list.len());
    list.iter().for_each(|fields| write_fields(fields, reply));
}

fn check_quorum(view: Option<&View>, reply: &mut Reply<'_>) {
    let usable = view.map_or(1, |view| {
        1 + view.followers.iter().filter(|other| other.has_vote && other.is_connected).count()
    });
    if view.is_some_and(|view| usable >= view.quorum()) {
        reply.simple(&format!(
            "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
        ));
    } else {
        reply.error("NOQUORUM this node reaches no leader with a majority");
    }
}

impl Session {
    pub(super) async fn sentinel(&mut self, args: &[&[u8]], out: &mut Vec<u8>) {
        let (node, name) = (self.node.clone(), subcommand(args));
        let reply = &mut Reply::new(out, self.client.protocol);
        let Some(rest) = args.get(2..) else { return reply.wrong_arity("sentinel") };
        let is_own = |master: &[u8]| master == node.settings.master_name().as_bytes();
        let view = node.directory.usable_view();

        match (canonical(&name), rest) {
            ("help", []) => reply.help("SENTINEL", &SUBCOMMANDS),
            ("myid", []) => reply.bulk(sentinel_id(&node, node.id).as_bytes()),
            ("masters", []) => {
                write_list(view.await.map(|view| master(&node, &view)).as_slice(), reply);
            }
            // An error would keep redis-rb from asking the next sentinel.
            ("get-master-addr-by-name", [master]) => match view.await.filter(|_| is_own(master)) {
                Some(view) => {
                    let (host, port) = endpoint(&view.leader.address);
                    reply.array(2);
                    reply.bulk(host.as_bytes());
                    reply.bulk(port.to_string().as_bytes());
                }
                None => reply.null_array(),
            },
            ("master" | "replicas" | "sentinels" | "ckquorum" | "failover", [master])
                if !is_own(master) =>
            {
                reply.error("ERR No such master with that name");
            }
            ("ckquorum", [_]) => check_quorum(view.await.as_deref(), reply),
            ("failover", [_]) => match self.fail_over().await {
                Ok(()) => reply.ok(),
                Err(error) => reply.error(&error.to_string()),
            },
            (name @ ("master" | "replicas" | "sentinels"), [_]) => match (name, view.await) {
                (_, None) => reply.error(NO_LEADER),
                ("master", Some(view)) => write_fields(&master(&node, &view), reply),
                ("replicas", Some(view)) => write_list(&replicas(&view), reply),
                (_, Some(view)) => write_list(&sentinels(&node, &view), reply),
            },
            ("monitor" | "remove" | "reset" | "set" | "config" | "flushconfig", _) => {
                reply.error(&format!(
                    "ERR SENTINEL {} is not supported: the sentinels follow the cluster; see `synod members`",
                    shown(args[1])
                ));
            }
            (known, _) if SUBCOMMANDS.iter().any(|usage| is_usage_of(usage, known)) => {
                reply.wrong_arity(&format!("sentinel|{name}"));
            }
            _ => reply.unknown_subcommand(args),
        }
    }

    async fn fail_over(&mut self) -> Result<(), ErrorMessage> {
        self.client.access.check_cluster_admin()?;
        let directory = &self.node.directory;
        let old_leader = directory.usable_view().await.ok_or(NO_LEADER)?.leader.node;
        let (user, address) = (self.client.access.user(), self.client.address());
        tracing::info!(target: "audit", user, %address, "requested: SENTINEL FAILOVER");
        fail_over(&self.node, old_leader).await?;

        // The client's next question should get the new address.
        directory.await_successor(old_leader).await;
        Ok(())
    }

    pub(super) fn role(&self, reply: &mut Reply<'_>) {
        reply.array(2);
        reply.bulk(b"sentinel");
        reply.array(1);
        reply.bulk(self.node.settings.master_name().as_bytes());
    }

    pub(super) fn info(&self, args: &[&[u8]], reply: &mut Reply<'_>) {
        let (node, name) = (&self.node, self.node.settings.master_name());
        let master = match node.directory.view().filter(|view| view.leader.is_fit) {
            Some(view) => format!(
                "name={name},status=ok,address={},slaves={},sentinels={}",
                view.leader.address,
                view.replicas().count(),
                other_sentinels(node, &view).count() + 1
            ),
            None => format!("name={name},status=sdown,address=?:0,slaves=0,sentinels=1"),
        };
        let port = node.directory.sentinel_address().map_or(0, |address| endpoint(&address).1);
        self.client.sentinel_info(port, &master, args, reply);
    }
}

fn is_usage_of(usage: &str, subcommand: &str) -> bool {
    usage.split(' ').next().is_some_and(|word| word.eq_ignore_ascii_case(subcommand))
}
