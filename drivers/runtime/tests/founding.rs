//! A cluster is founded once, and two foundings with the same settings stay apart.

use synod_engine::{FoundingId, GroupId, NodeId};
use synod_raft::Raft;
use synod_runtime::{Endpoints, Founding, Identity, NodeConfig, Seed, start_at};
use tempfile::TempDir;

use crate::harness::{LineNode, Lines, addresses, begin, config, lines, raft, until, write};

fn three() -> (TempDir, [NodeConfig; 3]) {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(3);
    let configs = [1, 2, 3].map(|id| config(id, &dir.path().join(id.to_string()), &addresses));
    // Every empty node tries to found a cluster, so that the other rules are put to the test.
    (dir, configs.map(|config| NodeConfig { founds_when_empty: true, ..config }))
}

fn start(config: &NodeConfig) -> LineNode {
    let seed = Seed::<Raft, _> { group: GroupId(0), engine: raft(config), empty: Lines::default() };
    start_at(config, Endpoints::default().with_founding(), |_| [seed]).unwrap()
}

fn without_volume(config: &NodeConfig) -> NodeConfig {
    NodeConfig { dir: config.dir.with_extension("bare"), ..config.clone() }
}

fn founding(node: &LineNode) -> Founding {
    node.handle().node().founding()
}

async fn common_id(nodes: &[&LineNode]) -> FoundingId {
    until("all have an id", || nodes.iter().all(|node| founding(node).id().is_some())).await;
    let id = founding(nodes[0]).id().unwrap();
    assert!(nodes.iter().all(|node| founding(node).id() == Some(id)));
    id
}

async fn await_obstacle(node: &LineNode) {
    until("the node sees the cluster", || founding(node).obstacle().is_some()).await;
    assert!(founding(node).is_pending());
    assert_eq!(node.handle().status().log.leader, None);
}

#[tokio::test]
async fn a_late_founder_recognises_an_emptied_majority_that_it_has_not_met() {
    let (_dir, configs) = three();
    let [one, two] = [0, 1].map(|at| start(&configs[at]));
    write(&[&one, &two], "old").await;
    let id = founding(&one).id().unwrap();
    assert_eq!(Founding::stored(&configs[1].dir).unwrap(), Some(id));
    one.shutdown().await;
    let three = start(&configs[2]);
    assert_eq!(common_id(&[&two, &three]).await, id);
    let known = || Identity::peek(&configs[2]).unwrap().unwrap().met_peers().count();
    until("node 3 learns the incarnation of node 1", || known() == 2).await;
    two.shutdown().await;

    // The second start finds the directories that the first has left.
    for _ in 0..2 {
        let bare = [0, 1].map(|at| start(&without_volume(&configs[at])));
        for node in bare {
            await_obstacle(&node).await;
            node.shutdown().await;
        }
    }
    let one = start(&configs[0]);
    assert_eq!(lines(&[&one, &three]).await, ["old"]);
}

#[tokio::test]
async fn an_empty_majority_founds_nothing_beside_a_node_that_is_still_starting() {
    let (_dir, configs) = three();
    let old = configs.each_ref().map(start);
    common_id(&old.each_ref()).await;
    drop(old);

    let (resume, resumed) = std::sync::mpsc::channel::<()>();
    let config = configs[2].clone();
    let slow = std::thread::spawn(move || {
        let started: Result<LineNode, _> =
            start_at(&config, Endpoints::default().with_founding(), |_| {
                resumed.recv().ok();
                [Seed::<Raft, _> {
                    group: GroupId(0),
                    engine: raft(&config),
                    empty: Lines::default(),
                }]
            });
        started.unwrap()
    });
    until("node 3 listens", || std::net::TcpStream::connect(configs[2].listen).is_ok()).await;
    for node in &[0, 1].map(|at| start(&without_volume(&configs[at]))) {
        await_obstacle(node).await;
    }

    drop(resume);
    let three = slow.join().unwrap();
    write(&[&start(&configs[0]), &three], "the port serves links again").await;
}

#[tokio::test]
async fn two_foundings_name_each_other_and_keep_their_data() {
    let (_dir, configs) = three();
    let old = configs.each_ref().map(start);
    write(&old.each_ref(), "old").await;
    let old_id = common_id(&old.each_ref()).await;
    drop(old);

    let new = [0, 1].map(|at| start(&without_volume(&configs[at])));
    write(&new.each_ref(), "new").await;
    let new_id = common_id(&new.each_ref()).await;
    let three = start(&configs[2]);
    until("both sides name the other founding", || {
        founding(&three).foreign() == [(NodeId(1), new_id), (NodeId(2), new_id)]
            && founding(&new[0]).foreign() == [(NodeId(3), old_id)]
    })
    .await;
    assert_eq!(lines(&new.each_ref()).await, ["new"]);
    drop(new);

    let [one, two] = [0, 1].map(|at| start(&configs[at]));
    assert_eq!(lines(&[&one, &two, &three]).await, ["old"]);
    until("the report ends", || founding(&three).foreign().is_empty()).await;
}

#[tokio::test]
async fn new_nodes_found_nothing_beside_a_cluster_that_does_not_list_them() {
    let (_dir, configs) = three();
    let mut alone = configs[0].clone();
    alone.peers.retain(|node, _| *node == NodeId(1));
    let one = start(&alone);
    assert!(founding(&one).id().is_some());
    write(&[&one], "old").await;
    one.shutdown().await;

    let _one = start(&configs[0]);
    for node in &[1, 2].map(|at| start(&configs[at])) {
        await_obstacle(node).await;
    }
}

#[tokio::test]
async fn a_cluster_gets_its_id_when_its_last_member_is_upgraded() {
    let (_dir, configs) = three();
    let earlier = configs.each_ref().map(|config| begin(config).unwrap());
    write(&earlier.each_ref(), "n1").await;
    for node in earlier {
        node.shutdown().await;
    }

    let mut nodes = vec![start(&configs[0]), start(&configs[1])];
    write(&Vec::from_iter(&nodes), "n2").await;
    assert!(nodes.iter().all(|node| founding(node).id().is_none()));
    nodes.push(start(&configs[2]));

    let nodes = Vec::from_iter(&nodes);
    assert!(common_id(&nodes).await.is_upgraded());
    assert_eq!(lines(&nodes).await, ["n1", "n2"]);
}
