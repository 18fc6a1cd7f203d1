//! Amounts of processors, memory, ports and whatever else agents declare, and their arithmetic.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{Role, Text};

/// A share of 1.
const WHOLE: u128 = 1_000_000_000;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Amount {
    /// Thousandths of its unit, which is a core for `cpus` and a MiB for `mem` and `disk`.
    Scalar(u64),
    /// Numbers, such as ports: inclusive ranges, sorted and apart.
    Ranges(Vec<(u32, u32)>),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Resource {
    /// The resource's name, such as `cpus`.
    pub name: Text,
    /// The role for which the resource is reserved.
    pub role: Option<Role>,
    pub amount: Amount,
}

impl Resource {
    /// An unreserved scalar, in thousandths.
    pub fn scalar(name: &str, thousandths: u64) -> Self {
        Self { name: name.into(), role: None, amount: Amount::Scalar(thousandths) }
    }

    /// An unreserved, inclusive range of ports.
    pub fn ports(first: u32, last: u32) -> Self {
        Self { name: "ports".into(), role: None, amount: Amount::Ranges([(first, last)].into()) }
    }

    fn key(&self) -> (&str, Option<&str>, bool) {
        (&self.name, self.role.as_deref(), matches!(self.amount, Amount::Scalar(_)))
    }

    fn is_empty(&self) -> bool {
        match &self.amount {
            Amount::Scalar(value) => *value == 0,
            Amount::Ranges(ranges) => ranges.is_empty(),
        }
    }
}

/// Resources: sorted, each kind once, none empty.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Resources(Vec<Resource>);

impl Resources {
    pub fn iter(&self) -> impl Iterator<Item = &Resource> {
        self.0.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Thousandths of this scalar, reserved or not.
    pub fn scalar(&self, name: &str) -> u64 {
        self.scalars()
            .filter(|(other, _)| *other == name)
            .fold(0, |sum, (_, amount)| sum.saturating_add(amount))
    }

    /// Names and thousandths of all scalars.
    pub fn scalars(&self) -> impl Iterator<Item = (&str, u64)> {
        self.iter().filter_map(|resource| match resource.amount {
            Amount::Scalar(value) => Some((&*resource.name, value)),
            Amount::Ranges(_) => None,
        })
    }

    pub fn ports(&self) -> impl Iterator<Item = u32> {
        let ranges = self.iter().flat_map(|resource| match &resource.amount {
            Amount::Ranges(ranges) if &*resource.name == "ports" => &ranges[..],
            Amount::Ranges(_) | Amount::Scalar(_) => &[],
        });
        ranges.flat_map(|&(first, last)| first..=last)
    }

    fn find(&self, like: &Resource) -> Result<usize, usize> {
        self.0.binary_search_by(|resource| resource.key().cmp(&like.key()))
    }

    fn put(&mut self, more: &Resource) {
        let at = self.find(more).unwrap_or_else(|at| {
            let amount = match more.amount {
                Amount::Scalar(_) => Amount::Scalar(0),
                Amount::Ranges(_) => Amount::Ranges(Vec::new()),
            };
            self.0
                .insert(at, Resource { name: more.name.clone(), role: more.role.clone(), amount });
            at
        });
        match (&mut self.0[at].amount, &more.amount) {
            (Amount::Scalar(have), Amount::Scalar(more)) => *have = have.saturating_add(*more),
            (Amount::Ranges(have), Amount::Ranges(more)) => unite(have, more),
            _ => unreachable!("the kind is part of the key"),
        }
        if self.0[at].is_empty() {
            self.0.remove(at);
        }
    }

    pub fn add(&mut self, more: &Self) {
        more.iter().for_each(|resource| self.put(resource));
    }

    /// Takes away as much of `less` as there is.
    pub fn subtract(&mut self, less: &Self) {
        for less in less.iter() {
            let Ok(at) = self.find(less) else { continue };
            match (&mut self.0[at].amount, &less.amount) {
                (Amount::Scalar(have), Amount::Scalar(less)) => *have = have.saturating_sub(*less),
                (Amount::Ranges(have), Amount::Ranges(less)) => {
                    less.iter().for_each(|(from, to)| cut(have, *from, *to));
                }
                _ => unreachable!("the kind is part of the key"),
            }
        }
        self.0.retain(|resource| !resource.is_empty());
    }

    /// Takes these ports away, reserved or not.
    pub(crate) fn remove_ports(&mut self, ports: impl IntoIterator<Item = u32>) {
        for port in ports {
            for resource in self.0.iter_mut().filter(|resource| &*resource.name == "ports") {
                if let Amount::Ranges(ranges) = &mut resource.amount {
                    cut(ranges, port, port);
                }
            }
        }
        self.0.retain(|resource| !resource.is_empty());
    }

    pub fn without(&self, less: &Self) -> Self {
        let mut rest = self.clone();
        rest.subtract(less);
        rest
    }

    /// Whether all of `part` is here, with the same reservations.
    pub fn contains(&self, part: &Self) -> bool {
        part.without(self).is_empty()
    }

    /// Takes `part` away if all of it is here.
    pub fn take(&mut self, part: &Self) -> bool {
        let is_here = self.contains(part);
        if is_here {
            self.subtract(part);
        }
        is_here
    }

    /// Returns these amounts reserved for `role`, or unreserved for `None`.
    pub fn reserved_for(&self, role: Option<&Role>) -> Self {
        self.iter().map(|resource| Resource { role: role.cloned(), ..resource.clone() }).collect()
    }

    /// The resources that `role` may use.
    pub(crate) fn usable_by(&self, role: &Role) -> Self {
        Self(
            self.iter()
                .filter(|resource| resource.role.as_ref().is_none_or(|owner| owner == role))
                .cloned()
                .collect(),
        )
    }

    /// The scalars without their reservations: what can be added up over agents.
    pub fn quantities(&self) -> Self {
        let scalars = self.iter().filter(|resource| matches!(resource.amount, Amount::Scalar(_)));
        scalars.map(|resource| Resource { role: None, ..resource.clone() }).collect()
    }

    /// Caps one scalar at `most`. Reserved amounts are kept first.
    pub(crate) fn cap(&mut self, name: &str, mut most: u64) {
        for resource in self.0.iter_mut().rev().filter(|entry| &*entry.name == name) {
            if let Amount::Scalar(value) = &mut resource.amount {
                *value = most.min(*value);
                most -= *value;
            }
        }
        self.0.retain(|resource| !resource.is_empty());
    }

    /// Selects these quantities and this number of ports, if available.
    pub(crate) fn pick(&self, quantities: &Self, mut ports: u32) -> Option<Self> {
        if quantities.scalars().any(|(name, value)| self.scalar(name) < value) {
            return None;
        }
        let mut part = Self(self.iter().filter(|resource| resource.key().2).cloned().collect());
        self.scalars().for_each(|(name, _)| part.cap(name, quantities.scalar(name)));
        for resource in self.0.iter().rev() {
            for port in Self([resource.clone()].into()).ports().take(ports as usize) {
                part.put(&Resource { role: resource.role.clone(), ..Resource::ports(port, port) });
                ports -= 1;
            }
        }
        (ports == 0).then_some(part)
    }

    /// The largest share that these quantities have of any of `total`, in billionths.
    pub fn dominant_share(&self, total: &Self) -> u64 {
        let shares = self.scalars().filter_map(|(name, value)| {
            (u128::from(value) * WHOLE).checked_div(total.scalar(name).into())
        });
        shares.max().map_or(0, |share| share.min(u64::MAX.into()) as u64)
    }
}

fn unite(ranges: &mut Vec<(u32, u32)>, more: &[(u32, u32)]) {
    ranges.extend(more.iter().filter(|(first, last)| first <= last));
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let touches = next.0 <= kept.1.saturating_add(1);
        if touches {
            kept.1 = kept.1.max(next.1);
        }
        touches
    });
}

fn cut(ranges: &mut Vec<(u32, u32)>, from: u32, to: u32) {
    let pieces = ranges.iter().flat_map(|&(first, last)| {
        let below = (first < from).then(|| (first, last.min(from - 1)));
        let above = (last > to).then(|| (first.max(to + 1), last));
        below.into_iter().chain(above)
    });
    *ranges = pieces.collect();
}

impl FromIterator<Resource> for Resources {
    fn from_iter<I: IntoIterator<Item = Resource>>(resources: I) -> Self {
        let mut all = Self::default();
        resources.into_iter().for_each(|resource| all.put(&resource));
        all
    }
}

/// As Mesos writes them: `cpus:0.5; mem(web):128; ports:[80-81]`.
impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let one = |Resource { name, role, amount }: &Resource| {
            let role = role.as_ref().map_or_else(String::new, |role| format!("({role})"));
            match amount {
                Amount::Scalar(value) => {
                    let value = format!("{}.{:03}", value / 1000, value % 1000);
                    format!("{name}{role}:{}", value.trim_end_matches('0').trim_end_matches('.'))
                }
                Amount::Ranges(ranges) => {
                    let ranges: Vec<_> = ranges.iter().map(|(a, b)| format!("{a}-{b}")).collect();
                    format!("{name}{role}:[{}]", ranges.join(", "))
                }
            }
        };
        let all: Vec<_> = self.iter().map(one).collect();
        f.write_str(&if all.is_empty() { "nothing".into() } else { all.join("; ") })
    }
}
