//! The floating addresses, which the leader's watchdog holds and announces.
//!
//! An address is not put on the Ethernet interface, where it would outlive the watchdog. It is put
//! on a TUN device, which Linux removes as soon as its owner dies. Linux answers ARP requests and
//! accepts packets for a local address on any interface. No packet passes through the device.
//! Linux does not do so for IPv6's neighbour solicitations, which the watchdog answers itself.

#[cfg(target_os = "linux")]
mod device;
#[cfg(target_os = "linux")]
mod held;
#[cfg(target_os = "linux")]
mod interface;
#[cfg(target_os = "linux")]
mod neighbours;

#[cfg(target_os = "linux")]
pub(crate) use held::{HeldAddresses, prepare};
#[cfg(target_os = "linux")]
pub(crate) use interface::{has_link, missing};
#[cfg(not(target_os = "linux"))]
pub(crate) use unsupported::{HeldAddresses, has_link, missing, prepare};

/// Refuses floating addresses on other systems.
#[cfg(not(target_os = "linux"))]
mod unsupported {
    use std::io;
    use std::net::IpAddr;
    use std::time::Instant;

    pub(crate) enum HeldAddresses {}

    fn refusal() -> io::Error {
        io::Error::new(io::ErrorKind::Unsupported, "a floating address needs Linux")
    }

    pub(crate) fn prepare(_: IpAddr, _: Option<&str>) -> io::Result<String> {
        Err(refusal())
    }

    pub(crate) fn has_link(_: &str) -> bool {
        false
    }

    pub(crate) fn missing(_: &[(IpAddr, String)]) -> Option<IpAddr> {
        None
    }

    impl HeldAddresses {
        pub(crate) fn take(_: &[(IpAddr, String)], _: Instant) -> io::Result<Self> {
            Err(refusal())
        }

        pub(crate) fn extend(&mut self, _: Instant) -> io::Result<()> {
            match *self {}
        }

        pub(crate) async fn message_due(&mut self) {
            match *self {}
        }

        pub(crate) fn send_due(&mut self) {
            match *self {}
        }
    }
}
