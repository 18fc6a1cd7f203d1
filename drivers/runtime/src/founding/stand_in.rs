//! Answers surveys while a node reads its log, which may take minutes. After a power cut, empty
//! peers would otherwise take the node for absent, and found a second cluster.

use std::future::pending;
use std::io;
use std::net::TcpListener;
use std::path::Path;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::BytesMut;
use synod_engine::{ClusterId, NodeId};
use synod_founding::{Answer, Stage, State};
use synod_tls::{Certificate, Connector, Source};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::transport::handshake::{self, Hello, Purpose};
use crate::transport::kind;
use crate::{Endpoints, Founding, Identity, Reserved};

/// Time for which the peer port stays closed, so that callers of a quick start are refused at once.
/// It is well below the time for which a new node waits for silent peers.
const DELAY: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after a failure to accept, such as a lack of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A thread that answers at the peer port until this is dropped.
pub(crate) struct StandIn(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl StandIn {
    /// Starts the thread, if the node in `dir` belongs to a cluster.
    pub(crate) fn start(
        dir: &Path,
        identity: &Identity,
        endpoints: &Endpoints,
    ) -> io::Result<Self> {
        let is_member = || identity.has_met_peers() || matches!(Founding::stored(dir), Ok(Some(_)));
        if !endpoints.has_founding || !is_member() {
            return Ok(Self(None));
        }

        let sockets = endpoints.listen.iter().map(Reserved::try_clone);
        let sockets = sockets.collect::<io::Result<Vec<_>>>()?;
        let connector = endpoints.connector.clone();
        let own = (identity.cluster, identity.node);
        let (stop, stopped) = oneshot::channel();
        let run = move || {
            // Without a runtime, the node only stays silent until it has started.
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let Ok(runtime) = runtime else { return };
            runtime.block_on(async {
                let serve = async {
                    sleep(DELAY).await;
                    for listener in sockets.into_iter().flat_map(Reserved::listen) {
                        synod_io::task::spawn(accept(listener, connector.clone(), own));
                    }
                    pending::<()>().await;
                };
                tokio::select! {
                    _ = stopped => {}
                    () = serve => {}
                }
            });
        };
        Ok(Self(Some((stop, thread::Builder::new().name("synod-stand-in".into()).spawn(run)?))))
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        // After a failed start, the caller may take the address again at once.
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}

async fn accept(listener: TcpListener, connector: Connector, own: (ClusterId, NodeId)) {
    let listener =
        listener.set_nonblocking(true).and_then(|()| tokio::net::TcpListener::from_std(listener));
    let Ok(listener) = listener else { return };

    // One connection at a time needs no limit, and every caller tries again.
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                timeout(HANDSHAKE_TIMEOUT, answer(socket, &connector, own)).await.ok();
            }
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// Answers a pending node, and closes any other connection.
async fn answer(
    socket: TcpStream,
    connector: &Connector,
    (cluster, node): (ClusterId, NodeId),
) -> Option<()> {
    let mut stream = synod_tls::accept(connector.tls(), socket).await.ok()?;
    if stream.is_secure() && !stream.certificate().is_some_and(Certificate::is_node) {
        return None;
    }

    // The members' addresses are in the log, which is still being read. Other machines therefore get
    // the answer, which has no data, and without which they might found a second cluster.
    if !stream.is_secure() && !matches!(stream.source(), Source::Host(_)) {
        connector.plain_access().admit(|| stream.source()).ok()?;
    }

    let (version, frame) =
        handshake::receive_hello(&mut stream, &mut BytesMut::new()).await.ok()?;
    let (hello @ Hello { purpose: Purpose::Founding(Stage::Pending, _), .. }, ..) =
        handshake::read_hello(&frame.payload).ok().filter(|(hello, ..)| hello.to == node)?
    else {
        return None;
    };
    let answer = if hello.cluster == cluster {
        Answer::State(State::new(Stage::Unnamed))
    } else {
        Answer::OtherCluster
    };
    handshake::reply(&mut stream, version, kind::WELCOME, &answer).await.ok()
}
