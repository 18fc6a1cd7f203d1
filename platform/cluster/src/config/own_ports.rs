//! The ports that a service opens for itself: their default addresses, and conflicts.

use synod_error::{ErrorMessage, bail, message};
use toml::Value;

use super::{Node, Profile, is_host_and_port};

/// A port that a service opens on every node that names the service.
#[derive(Clone, Copy, Debug)]
pub struct OwnPort {
    /// The port's name in `synod up --json`.
    pub name: &'static str,
    /// The key of the announced address in the service's table.
    pub address_key: &'static str,
    /// The key of the listen address in the service's table.
    pub listen_key: &'static str,
    /// The default distance from the node's client port: a multiple of 50, from 300 up.
    pub offset: u16,
}

/// The addresses of an [`OwnPort`] on one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PortAddresses {
    /// The address to bind, as `host:port`.
    pub listen: String,
    /// The address for clients. Port 0 stands for the port that was bound.
    pub announced: String,
}

impl Profile {
    /// The addresses of the service's [ports](Self::ports) on `node`, in their order.
    /// Fails if a default would be above the highest port.
    pub fn addresses(&self, node: &Node) -> Result<Vec<PortAddresses>, String> {
        self.ports.iter().map(|port| Ok(self.addresses_of(port, node)?)).collect()
    }

    fn addresses_of(&self, port: &OwnPort, node: &Node) -> Result<PortAddresses, ErrorMessage> {
        let table = node.table(self.name);
        let address = table.get(port.address_key).and_then(Value::as_str);
        let listen = table.get(port.listen_key).and_then(Value::as_str);
        let main = (self.optional_ports.contains(&port.name) && address.is_none())
            .then(|| self.addresses_of(&self.ports[0], node))
            .transpose()?;
        let default = split(node.listen().0).1.and_then(|client| client.checked_add(port.offset));
        let number = match (listen.or(address), &main) {
            (Some(given), _) => split(given).1,
            (None, None) => default,
            // A node whose first port is any free one may share its host with others.
            (None, Some(main)) if split(&main.listen).1 == Some(0) => Some(0),
            (None, Some(_)) => default.or(Some(0)),
        };
        let number = number.ok_or_else(|| {
            format!("the client port is too high for the default ports: {}", self.advice())
        })?;

        // An optional port must not open on a network to which the first one is closed.
        let own_host = split(main.as_ref().map_or(&node.me().client, |main| &main.announced)).0;
        let announced = address.map_or_else(|| format!("{own_host}:{number}"), str::to_owned);
        let local = main.as_ref().map(|main| &main.listen).or(node.listen.client.as_ref());
        let local_host = split(local.unwrap_or(&announced)).0;
        let listen = listen.map_or_else(|| format!("{local_host}:{number}"), str::to_owned);
        Ok(PortAddresses { listen, announced })
    }

    /// The listen addresses that no other port may have: all but the defaults of optional ports.
    fn required_addresses(&self, node: &Node) -> Result<Vec<String>, ErrorMessage> {
        let table = node.table(self.name);
        let is_required = |port: &&OwnPort| {
            !self.optional_ports.contains(&port.name)
                || table.contains_key(port.address_key)
                || table.contains_key(port.listen_key)
        };
        let required = self.ports.iter().filter(is_required);
        required.map(|port| Ok(self.addresses_of(port, node)?.listen)).collect()
    }

    /// Checks the service's addresses. The error names the invalid key.
    pub(super) fn check_ports(&self, node: &Node) -> Result<(), ErrorMessage> {
        let table = node.table(self.name);
        let check = |key: &str, is_valid: fn(&str) -> bool| match table.get(key) {
            Some(Value::String(value)) if !is_valid(value) => {
                Err(message!("{key} = {value:?} is not host:port"))
            }
            _ => Ok(()),
        };
        self.ports.iter().try_for_each(|port| check(port.address_key, is_host_and_port))?;
        self.ports.iter().try_for_each(|port| check(port.listen_key, is_listen_address))?;
        if !node.services.has(self.name) {
            return Ok(());
        }

        let (client, peer, http) = node.listen();
        let mut taken = Vec::from_iter([client, peer].into_iter().chain(http).map(str::to_owned));
        for other in node.services.profiles().filter(|other| other.name != self.name) {
            // The other service's own check reports its invalid addresses.
            taken.extend(other.required_addresses(node).into_iter().flatten());
        }
        for listen in self.required_addresses(node)? {
            // Port 0 may repeat: each use takes another free port.
            if is_host_and_port(&listen) && taken.contains(&listen) {
                bail!("{listen} is used twice: {}", self.advice());
            }
            taken.push(listen);
        }
        Ok(())
    }

    fn advice(&self) -> String {
        let keys = Vec::from_iter(self.ports.iter().map(|port| port.address_key));
        format!("set {}", keys.join(" and "))
    }
}

/// Whether this is `host:port`, where the port may be 0.
fn is_listen_address(address: &str) -> bool {
    matches!(split(address), (host, Some(_)) if !host.is_empty())
}

/// The host of `host:port`, and the port if it is valid.
pub(crate) fn split(address: &str) -> (&str, Option<u16>) {
    address.rsplit_once(':').map_or((address, None), |(host, port)| (host, port.parse().ok()))
}
