//! The handles through which a program uses its member.

use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, OnceLock};

use socket2::SockRef;
use synod_runtime::udp::{Socket, Sockets};
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::complete::Filter;
use crate::node::{Cause, Change, Node};
use crate::task::{self, Call};
use crate::{Config, Error, Member, Options};

/// Capacity of the call queue. Further calls wait.
const QUEUED_CALLS: usize = 64;

/// The send buffer to ask for. The kernel may grant less.
const SEND_BUFFER_BYTES: usize = 1 << 20;

/// This process as a member of a group. Clones share the member.
///
/// When the last clone and the last [`Watch`] are dropped, the member stops without notice and its
/// peers declare it dead. Once it has [ended](Self::ended), every call fails with the reason.
#[derive(Clone, Debug)]
pub struct Mesh {
    address: SocketAddr,
    calls: mpsc::Sender<Call>,
    ended: Arc<OnceLock<Error>>,
}

impl Mesh {
    /// Starts a member on the current tokio runtime. Does not wait for any seed to answer.
    ///
    /// # Errors
    /// [`Error::Invalid`] or [`Error::Full`] for a bad configuration, or [`Error::Listen`].
    pub async fn join(config: Config) -> Result<Self, Error> {
        Self::join_with(config, Options::default()).await
    }

    /// Like [`join`](Self::join), with further settings.
    ///
    /// # Errors
    /// As [`join`](Self::join).
    pub async fn join_with(config: Config, options: Options) -> Result<Self, Error> {
        config.check()?;
        options.check_listen(config.listen)?;
        let cannot_listen = |error| Error::Listen(config.listen, Arc::new(error));
        let socket = UdpSocket::bind(config.listen).map_err(cannot_listen)?;
        // The default size works too, for fewer vanished hosts.
        SockRef::from(&socket).set_send_buffer_size(SEND_BUFFER_BYTES).ok();
        let socket = Socket::plain(socket).map_err(cannot_listen)?;
        let sockets =
            Sockets::new(vec![socket], None, options.key, "gossip").map_err(cannot_listen)?;
        let address = config.advertise.unwrap_or(sockets.address());
        let group = config.group.clone();
        let node = Node::start(config, address)?;
        let (calls, mut queue) = mpsc::channel(QUEUED_CALLS);
        let ended = Arc::new(OnceLock::new());
        let mesh = Self { address, calls, ended: Arc::clone(&ended) };
        synod_io::task::spawn(async move {
            if let Some(reason) = task::run(node, sockets, &group, &mut queue).await {
                ended.get_or_init(|| reason);
            }
        });
        Ok(mesh)
    }

    /// The address at which peers reach this member, usable as their seed.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Adds a seed, for example one whose host name did not resolve at the start. Adding one twice does nothing.
    ///
    /// # Errors
    /// [`Error::Invalid`] if this member's socket cannot reach the address.
    pub async fn add_seed(&self, seed: SocketAddr) -> Result<(), Error> {
        self.call(move |node| node.add_seed(seed)).await?
    }

    /// Stops contacting a seed. A member that was found there stays a member.
    pub async fn remove_seed(&self, seed: SocketAddr) -> Result<(), Error> {
        self.call(move |node| node.remove_seed(seed)).await
    }

    /// Removes a member that died or left from the lists of the whole group, which then stops
    /// contacting it. Watchers see it as having left. If it runs again, it can rejoin.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the member is unknown or live, or [`Error::Full`].
    pub async fn forget(&self, name: impl Into<String>) -> Result<(), Error> {
        let name = name.into();
        self.call(move |node| node.forget(&name)).await?
    }

    /// All members sorted by name, including this one and those that died or left.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        self.call(|node| node.members()).await
    }

    /// Publishes a fact about this member. Returns before the others have it.
    ///
    /// # Errors
    /// [`Error::Invalid`] or [`Error::Full`].
    pub async fn set(&self, key: impl Into<String>, value: impl Into<String>) -> Result<(), Error> {
        let (key, value) = (key.into(), value.into());
        self.call(move |node| node.publish(&key, Some(&value))).await?
    }

    /// Withdraws a fact, if it is set.
    pub async fn unset(&self, key: impl Into<String>) -> Result<(), Error> {
        let key = key.into();
        self.call(move |node| node.publish(&key, None)).await?
    }

    /// Yields every member as it is now, and again whenever its health, address or facts change.
    ///
    /// Facts arrive one by one, and apart from health. To act on them, use [`watch_complete`](Self::watch_complete).
    pub async fn watch(&self) -> Result<Watch, Error> {
        Ok(Watch { changes: self.subscribe().await?, filter: None })
    }

    /// Like [`watch`](Self::watch), but yields only sets of facts that the member really had.
    ///
    /// A member that joins, returns or moves is yielded when the facts of that process are complete. If it
    /// departs first, or after 50 periods, it is yielded without facts.
    pub async fn watch_complete(&self) -> Result<Watch, Error> {
        let filter = Filter::new(self.call(|node| node.period()).await?);
        Ok(Watch { changes: self.subscribe().await?, filter: Some(filter) })
    }

    async fn subscribe(&self) -> Result<Changes, Error> {
        let subscribe = |node: &mut Node| {
            let present = node.members().into_iter().map(|member| node.as_change(member));
            (Vec::from_iter(present), node.changes.subscribe())
        };
        let (present, later) = self.call(subscribe).await?;
        Ok(Changes { mesh: self.clone(), present: present.into_iter(), later })
    }

    /// Announces that this member leaves, and stops it. Takes a period or two.
    pub async fn leave(&self) -> Result<(), Error> {
        self.call(Node::leave).await?;
        self.ended().await;
        Ok(())
    }

    /// Waits until this member has stopped: [`Error::Left`] or [`Error::NameTaken`].
    pub async fn ended(&self) -> Error {
        self.calls.closed().await;
        self.ended.get().cloned().unwrap_or(Error::Left)
    }

    async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Node) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (reply, answer) = oneshot::channel();
        let call: Call = Box::new(|node| drop(reply.send(call(node))));
        if self.calls.send(call).await.is_ok()
            && let Ok(answer) = answer.await
        {
            return Ok(answer);
        }
        Err(self.ended().await)
    }
}

/// The members of a group as they change: see [`Mesh::watch`].
#[derive(Debug)]
pub struct Watch {
    changes: Changes,
    filter: Option<Filter>,
}

#[derive(Debug)]
struct Changes {
    mesh: Mesh,
    present: std::vec::IntoIter<Change>,
    later: broadcast::Receiver<Change>,
}

impl Watch {
    /// The next member that changed. Cancel safe.
    ///
    /// A slow reader does not delay the member. When it is 256 changes behind, it skips them and
    /// gets the current state of every member.
    pub async fn next(&mut self) -> Result<Member, Error> {
        let Some(filter) = &mut self.filter else {
            loop {
                let change = self.changes.next().await?;
                if change.cause != Cause::Completeness {
                    return Ok(change.member);
                }
            }
        };
        loop {
            if let Some(member) = filter.ready.pop_front() {
                return Ok(member);
            }
            let deadline = filter.deadline();
            tokio::select! {
                // After a pause of the reader, the awaited facts may be among the waiting changes.
                biased;
                change = self.changes.next() => {
                    // A departed member's facts change only when they are swept, or when those of
                    // its next process arrive early. Neither is a further departure.
                    let Change { member, facts, cause } = change?;
                    if cause == Cause::Membership || member.health.is_live() {
                        filter.push(Instant::now(), member, facts);
                    }
                }
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    filter.expire(Instant::now());
                }
            }
        }
    }
}

impl Changes {
    async fn next(&mut self) -> Result<Change, Error> {
        loop {
            if let Some(change) = self.present.next() {
                return Ok(change);
            }
            if let Ok(change) = self.later.recv().await {
                return Ok(change);
            }
            // A closed channel remembers the gap, in case this call is cancelled before the new watch is there.
            self.later = broadcast::channel(1).1;
            *self = self.mesh.subscribe().await?;
        }
    }
}
