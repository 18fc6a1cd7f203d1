//! Takes, renews, announces and removes the floating addresses.

use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::task::Poll;
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};
use tokio::time::timeout_at;

use super::device::Device;
use super::interface::{self, Ethernets};
use super::neighbours::Advertiser;

/// The interval between the first two announcements. It doubles up to the maximum.
const MIN_INTERVAL: Duration = Duration::from_millis(50);

/// Announcements never end, because a client that was cut off has missed the first ones.
const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// Checks that this machine could hold the address, and returns the name of its interface.
pub(crate) fn prepare(ip: IpAddr, interface: Option<&str>) -> io::Result<String> {
    let name = interface::choose(ip, interface)?;
    open()?;
    Ok(name)
}

/// Creates the device, and the socket for announcements.
fn open() -> io::Result<(Device, Socket)> {
    let explain = |needs: &str, error: io::Error| {
        io::Error::new(error.kind(), format!("it needs {needs}: {error}"))
    };
    let device =
        Device::create().map_err(|error| explain("/dev/net/tun and CAP_NET_ADMIN", error))?;
    // Without a protocol, the socket receives nothing.
    let packets = Socket::new(Domain::PACKET, Type::RAW, None);
    Ok((device, packets.map_err(|error| explain("CAP_NET_RAW", error))?))
}

/// Addresses that this machine has until the value is dropped or the process dies.
pub(crate) struct HeldAddresses {
    /// Each address, and the interface on which it is announced.
    addresses: Vec<(IpAddr, String)>,
    /// The advertiser of each IPv6 address.
    advertisers: Vec<Advertiser>,
    device: Device,
    packets: Socket,
    /// The time before which the kernel does not remove the addresses.
    valid_until: Instant,
    next_announcement: Instant,
    interval: Duration,
}

impl HeldAddresses {
    /// Takes all addresses or none. The lease allows them `until` some time.
    pub(crate) fn take(addresses: &[(IpAddr, String)], until: Instant) -> io::Result<Self> {
        let (device, packets) = open()?;
        let ethernets = Ethernets::read()?;
        let now = Instant::now();
        if now >= until {
            return Err(io::Error::other("the lease ended before the address was taken"));
        }

        let mut held = Self {
            addresses: addresses.to_vec(),
            advertisers: Vec::new(),
            device,
            packets,
            valid_until: now,
            next_announcement: now,
            interval: MIN_INTERVAL,
        };
        held.extend(until)?;
        for (ip, interface) in addresses {
            if let IpAddr::V6(ip) = ip {
                held.advertisers.push(Advertiser::open(*ip, interface, &ethernets)?);
            }
        }
        Ok(held)
    }

    /// Makes the addresses last at least `until` some time.
    ///
    /// The lifetime matters only if the watchdog stalls and the kernel cannot kill it. The kernel
    /// counts whole seconds and may act a second late, so a lifetime could not end with the lease.
    pub(crate) fn extend(&mut self, until: Instant) -> io::Result<()> {
        let now = Instant::now();
        if until <= self.valid_until.max(now) {
            return Ok(());
        }

        // The lifetime is rounded up, plus a second to space out renewals. Each renewal wakes every
        // program that watches the machine's addresses.
        let lifetime_s = (until - now).as_secs() + 2;
        for (ip, _) in &self.addresses {
            self.device.set_address(*ip, lifetime_s.try_into().map_err(io::Error::other)?)?;
        }
        self.valid_until = now + Duration::from_secs(lifetime_s);
        Ok(())
    }

    /// Waits until an announcement is due, or a neighbour has asked for an address. Safe to cancel.
    pub(crate) async fn message_due(&mut self) {
        let solicited = poll_fn(|context| {
            // All sockets are read, so that a busy one does not starve the others.
            let mut poll = Poll::Pending;
            for advertiser in &mut self.advertisers {
                if advertiser.poll_solicited(context).is_ready() {
                    poll = Poll::Ready(());
                }
            }
            poll
        });
        timeout_at(self.next_announcement.into(), solicited).await.ok();
    }

    /// Sends the answers and announcements that are due.
    pub(crate) fn send_due(&mut self) {
        // A send fails if the link is down. The node notices that itself, and hands over.
        for advertiser in &mut self.advertisers {
            advertiser.answer().ok();
        }
        if Instant::now() < self.next_announcement {
            return;
        }

        // A bond may change its MAC address, so each round looks the interfaces up. One lookup
        // for each address could take longer than the lease.
        if let Ok(ethernets) = Ethernets::read() {
            self.announce(&ethernets);
        }
        self.next_announcement = Instant::now() + self.interval;
        self.interval = (self.interval * 2).min(MAX_INTERVAL);
    }

    fn announce(&mut self, ethernets: &Ethernets) {
        for (ip, interface) in &self.addresses {
            if let (IpAddr::V4(ip), Ok(ethernet)) = (ip, ethernets.get(interface)) {
                interface::announce(&self.packets, ethernet, *ip).ok();
            }
        }
        for advertiser in &mut self.advertisers {
            advertiser.announce(ethernets).ok();
        }
    }
}

impl Drop for HeldAddresses {
    fn drop(&mut self) {
        // Closing the device removes the addresses too, but takes some milliseconds longer.
        for (ip, _) in &self.addresses {
            self.device.remove_address(*ip).ok();
        }
    }
}
