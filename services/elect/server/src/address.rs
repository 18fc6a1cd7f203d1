//! The floating address: an IPv4 address that the leader's watchdog holds and announces.
//!
//! The address is not put on the Ethernet interface, where it would outlive the watchdog. It is put
//! on a TUN device, which Linux removes as soon as its owner dies. Linux answers ARP requests and
//! accepts packets for a local address on any interface. No packet passes through the device.

#[cfg(target_os = "linux")]
mod device;
#[cfg(target_os = "linux")]
mod held;
#[cfg(target_os = "linux")]
mod interface;

#[cfg(target_os = "linux")]
pub(crate) use held::{HeldAddress, prepare};
#[cfg(target_os = "linux")]
pub(crate) use interface::{has_link, is_present};
#[cfg(not(target_os = "linux"))]
pub(crate) use unsupported::{HeldAddress, has_link, is_present, prepare};

/// Refuses floating addresses on other systems.
#[cfg(not(target_os = "linux"))]
mod unsupported {
    use std::io;
    use std::net::Ipv4Addr;
    use std::time::Instant;

    use crate::options::FloatingAddress;

    pub(crate) enum HeldAddress {}

    fn refusal() -> io::Error {
        io::Error::new(io::ErrorKind::Unsupported, "a floating address needs Linux")
    }

    pub(crate) fn prepare(_: &FloatingAddress) -> io::Result<String> {
        Err(refusal())
    }

    pub(crate) fn has_link(_: &str) -> bool {
        false
    }

    pub(crate) fn is_present(_: Ipv4Addr) -> bool {
        false
    }

    impl HeldAddress {
        pub(crate) fn take(_: Ipv4Addr, _: &str, _: Instant) -> io::Result<Self> {
            Err(refusal())
        }

        pub(crate) fn extend(&mut self, _: Instant) -> io::Result<()> {
            match *self {}
        }

        pub(crate) fn next_announcement(&self) -> Instant {
            match *self {}
        }

        pub(crate) fn announce(&mut self) {
            match *self {}
        }
    }
}
