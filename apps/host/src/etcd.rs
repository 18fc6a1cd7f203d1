//! The etcd API in a node. It has no group of its own: it serves the key-value store.

use synod_cluster::config::{ETCD, Member, Node};
use synod_engine::{GroupId, NodeId};
use synod_http::Neutral;
use synod_kv_etcd::{Config, MemberInfo, Options, Server};

use crate::front::Attachment;
use crate::{Front, Offline, Service, backup, kv};

pub(crate) const SERVICE: Service = Service {
    name: ETCD,
    // Reserved, and never started.
    group: GroupId(10),
    seed: |base, _| {
        base.front(|node, file| {
            let config = Config {
                max_connections: file.limits.native().max_connections,
                progress_interval: file.limits.etcd_progress_interval(),
            };
            let server = Server::new(config, &mut node.metrics);
            let stop = Box::pin(server.clone().drained());
            let backups = backup::sources(node, file.engine, &Service::hosted_by(file)?);
            let (configured, dir) = (options(file), file.dir.clone());
            let attach = move |node: &Attachment<'_>| {
                let (http, store) = (node.http.clone(), node.server.store());
                tokio::spawn(synod_kv_etcd::remember_authentication(&http, &dir));
                let serving = server.serve(
                    http,
                    store,
                    node.client_addresses,
                    node.etcd.clone().unwrap_or(configured),
                    backups,
                );
                // Not on the consensus thread, which encoding for many clients would delay.
                tokio::spawn(serving);
            };
            Ok(Front { shown: None, stop: Some(stop), attach: Some(Box::new(attach)) })
        });
        Ok(Vec::new())
    },
    shown: None,
    offline: Offline::of::<Neutral>(),
    backup: kv::BACKUP,
    tries: &[("v3/kv/range", r#"{"key": "Z3JlZXRpbmc="}"#)],
    hints: &[],
};

fn options(file: &Node) -> Options {
    let scheme = if file.tls.is_some() { "https" } else { "http" };
    let describe = |Member { id, client, peer, .. }: &Member| {
        let [client_urls, peer_urls] =
            [client, peer].map(|address| vec![format!("{scheme}://{address}")]);
        (NodeId(*id), MemberInfo { name: format!("node{id}"), peer_urls, client_urls })
    };
    let mut options = Options::default();
    options.members = file.nodes.iter().map(describe).collect();
    options
}
