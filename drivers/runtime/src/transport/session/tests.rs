//! Tests of one session, whose peer is a bare socket.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use synod_consensus::{Contact, Membership};
use synod_engine::ClusterId;
use synod_raft::Raft;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::*;
use crate::api::groups::Groups;
use crate::blobs::Store;
use crate::core::inbox::{Arrivals, Inbox};
use crate::core::incarnations::{Admissions, Incarnations};
use crate::core::log::Decoder;
use crate::metrics::Metrics;
use crate::resources::disk::Room;
use crate::storage::known_peers::KnownPeers;
use crate::transport::contacts::Contacts;
use crate::transport::peers::Peers;
use crate::transport::pieces;
use crate::{Limits, Lock};

const PEER: NodeId = NodeId(2);
const CALLED: Route = Route::Called(IpAddr::V4(Ipv4Addr::LOCALHOST));
const SESSION_PEER: SessionPeer = SessionPeer {
    peer: PEER,
    incarnation: Incarnation(7),
    version: PeerVersion::NEWEST,
    process: None,
};

/// Node 1, which knows a node 2, with its directory.
fn net() -> (Arc<Net>, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let lock = Lock::take(dir.path()).unwrap();
    let identity = lock.identity(ClusterId(1), NodeId(1), None, false).unwrap();
    let limits = Limits { link_timeout_ms: 60_000, ..Limits::default() };
    let groups = Groups::new(vec![GroupId(0)]).unwrap();
    let hints = [(PEER, vec!["127.0.0.1:1".to_owned()])].into();
    let (address, client_address) = ("127.0.0.1:2".to_owned(), String::new());
    let own = Contact { incarnation: identity.incarnation, address, client_address };
    let net = Net {
        scrub: Arc::default(),
        me: NodeId(1),
        decoders: vec![Decoder::of::<Raft>()],
        admissions: Admissions::new(vec![Incarnations::default()]),
        known_peers: KnownPeers::new(dir.path().to_owned(), identity.clone()),
        identity,
        founding: Default::default(),
        store: Store::open(dir.path(), Room::default(), |_| false).unwrap().0,
        peers: Peers::new(NodeId(1), hints, limits.max_outbox_bytes),
        contacts: Contacts::new(NodeId(1), own, String::new()).into(),
        is_fixed: false,
        connector: Default::default(),
        resolver: crate::Resolver::default(),
        round_trip: None,
        shared_ports: Default::default(),
        inbox: Arc::new(Inbox::new(Arc::default(), limits.max_inbox_bytes)),
        metrics: Arc::new(Metrics::new(
            &mut prometheus_client::registry::Registry::default(),
            &groups,
        )),
        groups,
        limits,
        newest_version: PeerVersion::NEWEST,
        oldest_session_version: PeerVersion::OLDEST.0.into(),
        transfers: Arc::default(),
        sessions: std::sync::atomic::AtomicU64::new(1),
        budget: Default::default(),
        disk_low: false.into(),
        stopped: Arc::default(),
        process: 1,
        duplicates: Arc::default(),
    };
    net.peers.update([Membership::default()].iter(), []);
    (Arc::new(net), dir)
}

/// Both ends of a connection.
async fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (here, there) = tokio::join!(TcpStream::connect(address), listener.accept());
    (here.unwrap(), there.unwrap().0)
}

#[tokio::test]
async fn a_session_that_is_ended_while_its_writer_is_stuck_lets_go_of_its_connection() {
    let (net, _dir) = net();
    let outbox = net.peers.get(PEER).unwrap().outbox.clone();
    let (here, mut there) = connection().await;
    let serving = tokio::spawn({
        let net = net.clone();
        async move { serve(&net, SESSION_PEER, CALLED, here.into(), BytesMut::new()).await }
    });
    while !outbox.is_open() {
        tokio::task::yield_now().await;
    }
    // The peer reads nothing: soon the writer is stuck, and then the outbox is full.
    let chunk = |out: &mut Vec<u8>| out.resize(out.len() + (1 << 20), 7);
    while outbox.push(1, false, GroupId(0), 2 << 20, chunk) != crate::transport::outbox::Sent::Full
    {
        outbox.wake();
        tokio::task::yield_now().await;
    }
    assert!(!serving.is_finished());
    assert!(outbox.close(1));
    let limit = Duration::from_secs(5);
    timeout(limit, serving).await.expect("it is torn down").unwrap();
    let mut rest = Vec::new();
    let ended = timeout(limit, there.read_to_end(&mut rest)).await;
    ended.expect("the peer learns of it").ok();
    let mut arrived = Arrivals::default();
    net.inbox.take(&mut arrived);
    let opened = |control: &Control| matches!(control, Control::Opened { peer: PEER, .. });
    assert!(arrived.control.len() == 1 && arrived.control.iter().all(opened));
}

#[tokio::test]
async fn beats_are_not_messages() {
    let (net, _dir) = net();
    let (here, mut there) = connection().await;
    let mut beats = Vec::new();
    (0..3).for_each(|_| frame::write(kind::BEAT, 0, &mut beats, |_| {}));
    there.write_all(&beats).await.unwrap();
    drop(there);
    serve(&net, SESSION_PEER, CALLED, here.into(), BytesMut::new()).await;
    let mut arrived = Arrivals::default();
    net.inbox.take(&mut arrived);
    assert_eq!((arrived.control.len(), arrived.messages.len()), (2, 0), "opened and closed");
}

#[tokio::test]
async fn nothing_from_before_a_reset_arrives_after_it() {
    let (net, _dir) = net();
    let (here, mut there) = connection().await;
    let mut message = Vec::new();
    let term = Default::default();
    let forwarded = synod_raft::Message::Forwarded { term, lane: 0, first: 0, answers: vec![] };
    synod_codec::encode(&forwarded, &mut message);

    // The reset follows a whole message and an unfinished one.
    let mut lane = lane::FrameLane::default();
    pieces::push(&mut lane, GroupId(0), &message);
    lane.push_frame(kind::PIECE, 0, |out| out.extend([99, 0, 0, 0, 7]));
    lane.push_frame(kind::RESET, 0, |_| {});
    pieces::push(&mut lane, GroupId(0), &message);
    let mut frames = Vec::new();
    lane.swap(&mut frames);
    there.write_all(&frames).await.unwrap();
    there.shutdown().await.unwrap();

    serve(&net, SESSION_PEER, CALLED, here.into(), BytesMut::new()).await;
    let mut arrived = Arrivals::default();
    net.inbox.take(&mut arrived);
    assert!(matches!(arrived.control[1], Control::Reset { .. }));
    assert_eq!(arrived.messages.len(), 1);
}

#[tokio::test]
async fn a_peer_knows_of_a_low_disk_while_the_session_lasts() {
    // Each of the two nodes takes the other for node 2.
    let [(low, _low_dir), (other, _other_dir)] = [net(), net()];
    let members = Membership::founded_by(&[NodeId(1), PEER].into_iter().collect());
    let learns = async |expected| loop {
        other.budget.pressure().update_low_node(None, &members, |_| true);
        if other.budget.pressure().low_node() == expected {
            break;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    };

    low.set_disk_low(true);
    let (here, there) = connection().await;
    for (net, socket) in [(low.clone(), here), (other.clone(), there)] {
        tokio::spawn(async move {
            serve(&net, SESSION_PEER, CALLED, socket.into(), BytesMut::new()).await;
        });
    }
    let changes = async {
        for is_low in [true, false, true] {
            low.set_disk_low(is_low);
            learns(is_low.then_some(PEER)).await;
        }
        low.stop();
        learns(None).await;
    };
    timeout(Duration::from_secs(30), changes).await.unwrap();
}
