//! A replica's front end: connects a [`tcp::Endpoint`] to the interface and to the private namespace.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;

use bytes::Bytes;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CapabilitySet, capabilities};
use socket2::Socket;
use synod_vm_core::tcp::{self, Broken, Endpoint};
use synod_vm_core::{Event, Inbound, InterfaceFault, StreamId};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::Address;
use super::linux::{self, Interface, Namespace, TUN_DEVICE};
use crate::{Error, Result};

/// Maximum number of frames that are read from one device before other work gets its turn.
const BATCH_FRAMES: usize = 256;
/// The size of an IP header and a TCP header.
const HEADERS_BYTES: u16 = 40;

pub(crate) struct Front {
    config: tcp::Config,
    /// The interface is looked up by name each time, because one that is created again has a new index.
    interface_name: String,
    /// The MTU from which the guest's segment size was derived.
    mtu: c_int,
    /// The index of the interface to which the packet socket is bound.
    bound_to: Option<c_int>,
    host: Host,
    /// `Some` on a primary.
    endpoint: Option<Endpoint>,
    ticks: Interval,
    frame: Vec<u8>,
}

struct Host {
    wire: AsyncFd<Socket>,
    tap: AsyncFd<File>,
    namespace: Namespace,
    sockets: BTreeMap<StreamId, Socket>,
    buffer: Vec<u8>,
    /// Whether a call may have made the kernel send frames that were not read yet.
    has_prompted_kernel: bool,
}

/// Names the first thing that this machine lacks. Returns the interface.
fn requirements(address: &Address) -> Result<Interface> {
    let held = capabilities(None).map_or(CapabilitySet::empty(), |sets| sets.effective);
    let needed = [
        (CapabilitySet::NET_ADMIN, "CAP_NET_ADMIN"),
        (CapabilitySet::NET_RAW, "CAP_NET_RAW"),
        (CapabilitySet::SYS_ADMIN, "CAP_SYS_ADMIN"),
    ];
    let missing = needed.iter().filter(|(capability, _)| !held.contains(*capability));
    let missing = missing.map(|(_, name)| *name).collect::<Vec<_>>().join(", ");
    if !missing.is_empty() {
        return Err(Error::Usage(format!(
            "--address needs capabilities that this process lacks: {missing}; run it as root, or grant them"
        )));
    }
    linux::open_tun().map_err(|error| {
        Error::Usage(format!("--address needs the TUN device {TUN_DEVICE}: {error}"))
    })?;
    let name = &address.interface;
    let interface = Interface::named(name).map_err(|error| {
        Error::Usage(format!(
            "cannot use the interface {name}: {error}; name another with --interface"
        ))
    })?;
    if !interface.is_ethernet {
        return Err(Error::Usage(format!(
            "--address needs an Ethernet interface, and {name} is not one"
        )));
    }
    Ok(interface)
}

/// Creates the devices, which carry no frames yet.
fn devices(address: &Address) -> Result<(tcp::Config, Interface, Socket, Namespace, File)> {
    let interface = requirements(address)?;
    let config = tcp::Config {
        ip: address.cidr.ip,
        reachable_prefix: if address.gateway.is_some() { 0 } else { address.cidr.prefix },
        ports: address.ports.clone(),
        mss: u16::try_from(interface.mtu).unwrap_or(u16::MAX).saturating_sub(HEADERS_BYTES),
    };
    let wire = linux::packet_socket(config.mac()).map_err(cannot("open a packet socket"))?;
    let (namespace, tap) = Namespace::new(address, config.mac(), interface.mtu)
        .map_err(cannot("create a network namespace with a TAP device"))?;
    Ok((config, interface, wire, namespace, tap))
}

fn cannot(what: &str) -> impl Fn(io::Error) -> Error {
    move |error| Error::Usage(format!("--address: cannot {what}: {error}"))
}

pub(super) fn check(address: &Address) -> Result<()> {
    devices(address).map(drop)
}

impl Front {
    /// Prepares a replica to serve the address. Nothing is sent or received until it goes live.
    pub(crate) fn open(address: &Address) -> Result<Self> {
        let (config, interface, wire, namespace, tap) = devices(address)?;
        // The usual soft limit of 1024 descriptors is below the limit of connections.
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).ok();
        let host = Host {
            wire: linux::watch(wire).map_err(cannot("watch the packet socket"))?,
            tap: linux::watch(tap).map_err(cannot("watch the TAP device"))?,
            namespace,
            sockets: BTreeMap::new(),
            buffer: vec![0; 64 << 10],
            has_prompted_kernel: false,
        };
        let mut ticks = interval(tcp::TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self {
            config,
            interface_name: address.interface.clone(),
            mtu: interface.mtu,
            bound_to: None,
            host,
            endpoint: None,
            ticks,
            frame: vec![0; tcp::MAX_FRAME_BYTES],
        })
    }

    /// Begins to serve, now or as soon as the interface works. See [`tcp::Input::Start`] for
    /// `is_takeover`.
    pub(crate) fn go_live(&mut self, is_takeover: bool) {
        self.endpoint = Some(Endpoint::new(self.config.clone(), is_takeover));
        // The periodic check reports a fault, and tries again.
        self.check_interface().ok();
    }

    /// Checks that the interface can carry the address. On a primary, also binds the packet socket
    /// to the interface that has the name now.
    pub(crate) fn check_interface(&mut self) -> std::result::Result<(), InterfaceFault> {
        let interface = Interface::named(&self.interface_name).ok();
        let interface =
            interface.filter(|found| found.is_ethernet).ok_or(InterfaceFault::Missing)?;

        // A new interface can have the index of a removed one, which has left an error on the socket.
        let wire = self.host.wire.get_ref();
        if !matches!(wire.take_error(), Ok(None)) {
            self.bound_to = None;
        }
        if !interface.has_link {
            return Err(InterfaceFault::Down);
        }
        if self.endpoint.is_some() && self.bound_to != Some(interface.index) {
            linux::listen(wire, interface, self.config.mac())
                .map_err(|_| InterfaceFault::Unusable)?;
            self.bound_to = Some(interface.index);
        }
        if interface.mtu < self.mtu { Err(InterfaceFault::SmallerMtu) } else { Ok(()) }
    }

    /// Handles the primary's events that concern direct inputs and outputs.
    pub(crate) fn on_event(&mut self, event: Event) {
        let Some(endpoint) = &mut self.endpoint else { return };
        match event {
            Event::Stable(inputs) => endpoint.on_stable(&mut self.host, inputs),
            Event::Output(output) => endpoint.on_output(&mut self.host, output),
            _ => {}
        }
    }

    /// Waits for frames or a tick, and handles them. Cancelling this loses nothing.
    pub(crate) async fn receive(&mut self) {
        let Some(endpoint) = self.endpoint.as_mut().filter(|endpoint| endpoint.has_started())
        else {
            return std::future::pending().await;
        };
        let host = &mut self.host;
        tokio::select! {
            _ = host.wire.readable() => {}
            _ = host.tap.readable() => host.has_prompted_kernel = true,
            _ = self.ticks.tick() => endpoint.tick(host),
        }
        for _ in 0..BATCH_FRAMES {
            let read = host.wire.try_io(Interest::READABLE, |mut wire| wire.read(&mut self.frame));
            let size = match read {
                Ok(size) => size,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                // The interface went down or was removed. The next check binds the socket again.
                Err(_) => return self.bound_to = None,
            };
            endpoint.on_network(host, &mut self.frame[..size]);
        }
    }

    /// Sends everything that is due. Returns the new inputs for the guest.
    pub(crate) fn flush(&mut self) -> Vec<Inbound> {
        let (Some(endpoint), host) = (&mut self.endpoint, &mut self.host) else {
            return Vec::new();
        };
        endpoint.write(host);
        // The kernel's frames are read at once, so that they carry the acknowledgements that are due.
        if std::mem::take(&mut host.has_prompted_kernel) {
            for _ in 0..BATCH_FRAMES {
                let Ok(size) = host.tap.get_ref().read(&mut self.frame) else {
                    host.clear_tap_readiness();
                    break;
                };
                endpoint.on_kernel(host, &mut self.frame[..size]);
            }
        }
        endpoint.flush(host)
    }
}

impl Host {
    fn clear_tap_readiness(&self) {
        self.tap.try_io(Interest::READABLE, |_| Err::<(), _>(ErrorKind::WouldBlock.into())).ok();
    }

    fn socket(&self, id: StreamId) -> std::result::Result<&Socket, Broken> {
        self.sockets.get(&id).ok_or(Broken)
    }
}

/// The result of a call on a non-blocking socket: `None` if it would block.
fn attempt(result: io::Result<usize>) -> std::result::Result<Option<usize>, Broken> {
    match result {
        Ok(size) => Ok(Some(size)),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        Err(_) => Err(Broken),
    }
}

impl tcp::Host for Host {
    fn transmit(&mut self, frame: &[u8]) {
        self.wire.get_ref().send(frame).ok();
    }

    fn inject(&mut self, frame: &[u8]) {
        self.has_prompted_kernel = true;
        // A TAP device takes a whole frame or none.
        self.tap.get_ref().write_all(frame).ok();
    }

    fn random(&mut self) -> u32 {
        let mut bytes = [0; 4];
        synod_io::random::fill(&mut bytes);
        u32::from_ne_bytes(bytes)
    }

    fn open(&mut self, id: StreamId, socket: &tcp::Socket) -> std::result::Result<(), Broken> {
        self.sockets.insert(id, self.namespace.restore(socket).map_err(|_| Broken)?);
        Ok(())
    }

    fn read(&mut self, id: StreamId) -> std::result::Result<Option<Bytes>, Broken> {
        let mut socket = self.sockets.get(&id).ok_or(Broken)?;
        let size = attempt(socket.read(&mut self.buffer))?;
        Ok(size.map(|size| Bytes::copy_from_slice(&self.buffer[..size])))
    }

    fn write(&mut self, id: StreamId, data: &[u8]) -> std::result::Result<usize, Broken> {
        self.has_prompted_kernel = true;
        Ok(attempt(self.socket(id)?.send_with_flags(data, libc::MSG_NOSIGNAL))?.unwrap_or(0))
    }

    fn shutdown(&mut self, id: StreamId) {
        self.has_prompted_kernel = true;
        self.socket(id).map(|socket| socket.shutdown(Shutdown::Write)).ok();
    }

    fn has_failed(&mut self, id: StreamId) -> bool {
        !matches!(self.socket(id).map(Socket::take_error), Ok(Ok(None)))
    }

    fn close(&mut self, id: StreamId) {
        self.sockets.remove(&id);
    }
}
