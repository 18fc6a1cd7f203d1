//! Takes, renews, announces and removes the floating address.

use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use super::device::Device;
use super::interface;
use crate::options::FloatingAddress;

/// The interval between the first two announcements. It doubles up to the maximum.
const MIN_INTERVAL: Duration = Duration::from_millis(50);

/// Announcements never end, because a client that was cut off has missed the first ones.
const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// Checks that this machine could hold the address, and returns the name of its interface.
pub(crate) fn prepare(address: &FloatingAddress) -> io::Result<String> {
    let name = interface::choose(address.ip, address.interface.as_deref())?;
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

/// An address that this machine has until the value is dropped or the process dies.
pub(crate) struct HeldAddress {
    ip: Ipv4Addr,
    interface: String,
    device: Device,
    packets: Socket,
    /// The time before which the kernel does not remove the address.
    valid_until: Instant,
    next_announcement: Instant,
    interval: Duration,
}

impl HeldAddress {
    /// Takes the address, which the lease allows `until` some time.
    pub(crate) fn take(ip: Ipv4Addr, interface: &str, until: Instant) -> io::Result<Self> {
        let (device, packets) = open()?;
        let now = Instant::now();
        if now >= until {
            return Err(io::Error::other("the lease ended before the address was taken"));
        }

        let mut held = Self {
            ip,
            interface: interface.to_owned(),
            device,
            packets,
            valid_until: now,
            next_announcement: now,
            interval: MIN_INTERVAL,
        };
        held.extend(until)?;
        Ok(held)
    }

    /// Makes the address last at least `until` some time.
    ///
    /// The lifetime matters only if the watchdog and the node both stall. The kernel counts it in
    /// whole seconds and may act a second late, so it could not end the address with the lease.
    pub(crate) fn extend(&mut self, until: Instant) -> io::Result<()> {
        let now = Instant::now();
        if until <= self.valid_until.max(now) {
            return Ok(());
        }

        // The lifetime is rounded up, plus a second to space out renewals. Each renewal wakes every
        // program that watches the machine's addresses.
        let lifetime_s = (until - now).as_secs() + 2;
        self.device.set_address(self.ip, lifetime_s.try_into().map_err(io::Error::other)?)?;
        self.valid_until = now + Duration::from_secs(lifetime_s);
        Ok(())
    }

    pub(crate) fn next_announcement(&self) -> Instant {
        self.next_announcement
    }

    pub(crate) fn announce(&mut self) {
        // The send fails if the link is down. The node notices that itself, and hands over.
        interface::announce(&self.packets, &self.interface, self.ip).ok();
        self.next_announcement = Instant::now() + self.interval;
        self.interval = (self.interval * 2).min(MAX_INTERVAL);
    }
}

impl Drop for HeldAddress {
    fn drop(&mut self) {
        // Closing the device removes the address too, but takes some milliseconds longer.
        self.device.remove_address(self.ip).ok();
    }
}
