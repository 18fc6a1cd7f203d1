//! The guest's own address (`--address`): its settings, and the driver of [`synod_vm_core::tcp`].
//!
//! The guest's sockets live in a private network namespace whose only device is a TAP. The replica
//! carries frames between that device and a packet socket on the real interface. The machine's own
//! TCP never sees a connection, so a killed replica sends no reset.

#[cfg(target_os = "linux")]
mod front;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod unsupported;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{Error, Result};
#[cfg(not(target_os = "linux"))]
use unsupported as front;

pub(crate) use front::Front;

/// An IPv4 address in a network, written `IP/PREFIX`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Cidr {
    ip: Ipv4Addr,
    prefix: u8,
}

impl Cidr {
    fn mask(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(u32::MAX << (32 - self.prefix))
    }

    /// Whether a host in this network can have the address `ip`.
    fn has_host(self, ip: Ipv4Addr) -> bool {
        let (first, last) = (self.ip & self.mask(), self.ip | !self.mask());
        first < ip && ip < last && !ip.is_loopback() && (1..224).contains(&ip.octets()[0])
    }
}

impl FromStr for Cidr {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        const FORM: &str = "expected IP/PREFIX, such as 10.0.0.50/24";
        let (ip, prefix) = text.split_once('/').ok_or(FORM)?;
        let IpAddr::V4(ip) = ip.parse().map_err(|_| FORM)? else {
            return Err("IPv6 is not supported");
        };
        let prefix = prefix.parse().ok().filter(|prefix| (1..=30).contains(prefix));
        let cidr = Self { ip, prefix: prefix.ok_or("the prefix must be between 1 and 30")? };
        if cidr.has_host(ip) { Ok(cidr) } else { Err("no host can have this address") }
    }
}

/// The settings of a guest with its own address.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Address {
    cidr: Cidr,
    gateway: Option<Ipv4Addr>,
    /// The port of each listener.
    ports: Vec<u16>,
    /// The Ethernet interface that leads to the guest's network. Each machine may name its own.
    interface: String,
}

impl Address {
    /// Checks the settings against each other. `listeners` are the values of `--tcplisten`.
    pub fn new(
        cidr: Cidr,
        interface: String,
        gateway: Option<IpAddr>,
        listeners: &[String],
    ) -> Result<Self> {
        let Cidr { ip, prefix } = cidr;
        let gateway = match gateway {
            None => None,
            Some(IpAddr::V4(gateway)) if gateway != ip && cidr.has_host(gateway) => Some(gateway),
            Some(gateway) => {
                let why = format!("--gateway {gateway} is not another IPv4 host in {ip}/{prefix}");
                return Err(Error::Usage(why));
            }
        };
        let mut ports = Vec::new();
        for listener in listeners {
            let why = match listener.parse() {
                Ok(SocketAddr::V6(_)) => "IPv6 is not supported".into(),
                Ok(SocketAddr::V4(at)) if ports.contains(&at.port()) => {
                    "the port is named twice".into()
                }
                Ok(SocketAddr::V4(at))
                    if at.port() != 0 && [ip, Ipv4Addr::UNSPECIFIED].contains(at.ip()) =>
                {
                    ports.push(at.port());
                    continue;
                }
                _ => format!("expected {ip}:PORT or 0.0.0.0:PORT, and a port other than 0"),
            };
            return Err(Error::Usage(format!("--tcplisten {listener} with --address: {why}")));
        }
        if ports.is_empty() {
            return Err(Error::Usage(format!(
                "--address needs a listener: add --tcplisten {ip}:PORT"
            )));
        }
        Ok(Self { cidr, gateway, ports, interface })
    }

    /// The settings of a guest for a machine that may name its own interface.
    pub fn on_this_machine(
        address: Option<&Self>,
        interface: Option<&str>,
    ) -> Result<Option<Self>> {
        match (address.cloned(), interface) {
            (address, None) => Ok(address),
            (Some(address), Some(name)) => Ok(Some(Self { interface: name.into(), ..address })),
            (None, Some(_)) => Err(Error::Usage(
                "--interface needs a guest that was started with --address".into(),
            )),
        }
    }

    /// The settings that are the same on all machines.
    pub(crate) fn shared_part(&self) -> (Cidr, Option<Ipv4Addr>, &[u16]) {
        (self.cidr, self.gateway, &self.ports)
    }

    /// The addresses at which clients reach the guest.
    pub fn listeners(&self) -> Vec<SocketAddr> {
        self.ports.iter().map(|port| SocketAddr::from((self.cidr.ip, *port))).collect()
    }

    /// Checks that this machine can serve the address, and sends nothing. The error names what is missing.
    pub fn check(&self) -> Result<()> {
        front::check(self)
    }
}
