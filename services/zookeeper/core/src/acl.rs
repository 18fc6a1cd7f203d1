//! Access control lists, and the identities that they name.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;

use crate::Error;
use crate::jute::{Reader, Writer};

const MAX_ENTRIES: usize = 4_096;

/// A caller, or a group of callers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Identity {
    /// `world`, `digest`, `ip`, `x509` or `sasl`. A caller with the scheme `super` passes every check.
    pub scheme: String,
    /// The name within the scheme.
    pub id: String,
}

/// An entry of an access control list.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Acl {
    /// A sum of the constants of this type.
    pub permissions: i32,
    /// The callers that have these permissions.
    pub identity: Identity,
}

impl Identity {
    pub fn new(scheme: &str, id: &str) -> Self {
        Self { scheme: scheme.into(), id: id.into() }
    }

    pub(crate) fn read(input: &mut Reader<'_>) -> Result<Self, Error> {
        Ok(Self::new(input.text()?, input.text()?))
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.text(&self.scheme).text(&self.id);
    }

    /// Whether the caller has proved this identity, so that the scheme `auth` stands for it.
    fn is_proved(&self) -> bool {
        matches!(&*self.scheme, "digest" | "x509" | "sasl")
    }

    fn is_valid_in_acl(&self) -> bool {
        match &*self.scheme {
            "world" => self.id == "anyone",
            "digest" => self.id.trim_end_matches(':').split(':').count() == 2,
            "ip" => network(&self.id).is_some(),
            "x509" => self.id.contains('='),
            "sasl" => true,
            _ => false,
        }
    }

    fn includes(&self, caller: &Self) -> bool {
        self.scheme == caller.scheme
            && match &*self.scheme {
                "ip" => is_in_network(&caller.id, &self.id),
                // ZooKeeper lets the SASL user `super` stand for every other SASL user.
                "sasl" => self.id == caller.id || caller.id == "super",
                _ => self.id == caller.id,
            }
    }
}

impl Acl {
    pub const READ: i32 = 1;
    pub const WRITE: i32 = 2;
    pub const CREATE: i32 = 4;
    pub const DELETE: i32 = 8;
    pub const ADMIN: i32 = 16;
    pub const ALL: i32 = 31;

    /// A list that gives these permissions to everybody.
    pub fn for_anyone(permissions: i32) -> Vec<Self> {
        alloc::vec![Self { permissions, identity: Identity::new("world", "anyone") }]
    }

    /// Whether a list lets a caller with these identities read the data and list the children.
    pub fn lets_read(list: &[Self], caller: &[Identity]) -> bool {
        check(list, Self::READ, caller).is_ok()
    }

    /// Decodes a list.
    /// Fails if it is cut off.
    pub fn read_list(input: &mut Reader<'_>) -> Result<Vec<Self>, Error> {
        input.list(|input| Ok(Self { permissions: input.int()?, identity: Identity::read(input)? }))
    }

    pub fn write_list(list: &[Self], out: &mut Vec<u8>) {
        out.list(list, |out, entry| entry.identity.write(out.int(entry.permissions)));
    }
}

/// Checks that a caller with these identities has one of the `wanted` permissions.
pub(crate) fn check(acl: &[Acl], wanted: i32, caller: &[Identity]) -> Result<(), Error> {
    let grants = |Acl { permissions, identity }: &Acl| {
        permissions & wanted != 0
            && (identity.scheme == "world" || caller.iter().any(|own| identity.includes(own)))
    };
    // Only an imported node can have an empty list, which ZooKeeper treats as open.
    let is_allowed =
        acl.iter().any(grants) || acl.is_empty() || caller.iter().any(|own| own.scheme == "super");
    if is_allowed { Ok(()) } else { Err(Error::NoAuth) }
}

/// Validates a requested list, removes duplicates, and replaces the scheme `auth` by the caller.
pub(crate) fn resolve(requested: &[Acl], caller: &[Identity]) -> Result<Vec<Acl>, Error> {
    let mut seen = BTreeSet::new();
    let mut resolved = Vec::new();
    for entry in requested.iter().filter(|entry| seen.insert(*entry)) {
        let before = resolved.len();
        if entry.identity.scheme == "auth" {
            let proved = caller.iter().filter(|own| own.is_proved()).cloned();
            resolved
                .extend(proved.map(|identity| Acl { permissions: entry.permissions, identity }));
        } else if entry.identity.is_valid_in_acl() {
            resolved.push(entry.clone());
        }
        if resolved.len() == before || resolved.len() > MAX_ENTRIES {
            return Err(Error::InvalidAcl);
        }
    }
    if resolved.is_empty() { Err(Error::InvalidAcl) } else { Ok(resolved) }
}

/// Parses `ADDRESS` or `ADDRESS/BITS`. Returns the address and the number of its ignored bits.
fn network(text: &str) -> Option<(IpAddr, u32)> {
    let (address, bits) = text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
    let address: IpAddr = address.parse().ok()?;
    let width: u32 = if address.is_ipv4() { 32 } else { 128 };
    let bits = bits.map_or(Some(width), |bits| bits.parse().ok())?;
    Some((address, width.checked_sub(bits)?))
}

fn is_in_network(address: &str, text: &str) -> bool {
    let (difference, ignored_bits) = match (address.parse(), network(text)) {
        (Ok(IpAddr::V4(own)), Some((IpAddr::V4(base), ignored))) => {
            ((own.to_bits() ^ base.to_bits()).into(), ignored)
        }
        (Ok(IpAddr::V6(own)), Some((IpAddr::V6(base), ignored))) => {
            (own.to_bits() ^ base.to_bits(), ignored)
        }
        _ => return false,
    };
    difference.checked_shr(ignored_bits).unwrap_or(0) == 0
}
