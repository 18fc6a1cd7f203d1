//! The rights of a job, and the form in which they are stored and sent.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// The rights that a job's submitter had, as the node found them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "StoredGrant", into = "StoredGrant")]
pub struct Grant {
    /// The submitter's name, if the cluster has users.
    pub user: Option<String>,
    /// The prefixes of the paths that the submitter may read.
    pub readable: Vec<String>,
    pub trust: Trust,
    /// A hash of the user's secret key, which differs for a later user of the same name.
    pub owner_mark: Option<String>,
}

/// The code that a job may run. Less trust sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[non_exhaustive]
pub enum Trust {
    /// Only built-in jobs.
    BuiltIn,
    /// Programs too, on workers that isolate them.
    Isolated,
    /// Programs on any worker.
    #[default]
    Full,
}

impl Grant {
    /// The rights of a submitter who may read the paths with these prefixes.
    pub fn new(user: Option<String>, mut readable: Vec<String>, trust: Trust) -> Self {
        // Any other prefix covers no path, and could pass for another entry of the stored form.
        readable.retain(|prefix| prefix.is_empty() || prefix.starts_with('/'));
        Self { user, readable, trust, owner_mark: None }
    }
}

/// A [`Grant`] in the log and in snapshots. Workers and the processes of their steps get this form
/// too: a program of 0.1.6 would ignore a field for the trust, and run the job with full trust.
#[derive(Serialize, Deserialize)]
struct StoredGrant {
    user: Option<String>,
    /// The prefixes, then the trust unless it is full, then the owner's mark. Digests depend on this order.
    readable: Vec<String>,
}

const BUILT_IN: &str = "trust:built-in";
const ISOLATED: &str = "trust:isolated";
const OWNER_PREFIX: &str = "owner:";

impl From<StoredGrant> for Grant {
    fn from(stored: StoredGrant) -> Self {
        let mut grant =
            Self { user: stored.user, readable: Vec::new(), trust: Trust::Full, owner_mark: None };
        for entry in stored.readable {
            if entry == BUILT_IN {
                grant.trust = Trust::BuiltIn;
            } else if entry == ISOLATED {
                grant.trust = grant.trust.min(Trust::Isolated);
            } else if let (Some(mark), None) = (entry.strip_prefix(OWNER_PREFIX), &grant.owner_mark)
            {
                grant.owner_mark = Some(mark.into());
            } else {
                grant.readable.push(entry);
            }
        }
        grant
    }
}

impl From<Grant> for StoredGrant {
    fn from(Grant { user, mut readable, trust, owner_mark }: Grant) -> Self {
        match trust {
            Trust::BuiltIn => readable.push(BUILT_IN.into()),
            Trust::Isolated => readable.push(ISOLATED.into()),
            Trust::Full => {}
        }
        readable.extend(owner_mark.map(|mark| format!("{OWNER_PREFIX}{mark}")));
        Self { user, readable }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use synod_codec::{decode, try_encode};

    use super::*;

    #[test]
    fn a_grant_has_the_bytes_of_0_1_6() {
        let cases: [(_, &[u8]); 3] = [
            (Trust::BuiltIn, b"\x01\x03ann\x03\x03/in\x0etrust:built-in\x08owner:1f"),
            (Trust::Isolated, b"\x01\x03ann\x03\x03/in\x0etrust:isolated\x08owner:1f"),
            (Trust::Full, b"\x01\x03ann\x02\x03/in\x08owner:1f"),
        ];
        for (trust, bytes) in cases {
            let grant = Grant::new(Some("ann".into()), vec!["/in".into()], trust);
            let grant = Grant { owner_mark: Some("1f".into()), ..grant };
            assert_eq!(try_encode(&grant).unwrap(), bytes);
            assert_eq!(decode(bytes), Ok(grant));
        }
    }

    #[test]
    fn the_least_trust_in_a_stored_grant_counts() {
        for entries in [[BUILT_IN, ISOLATED], [ISOLATED, BUILT_IN]] {
            let stored = StoredGrant { user: None, readable: entries.map(String::from).into() };
            assert_eq!(Grant::from(stored).trust, Trust::BuiltIn);
        }
    }

    #[test]
    fn a_prefix_of_the_submitter_cannot_pass_for_the_trust_or_the_owner() {
        for trust in [Trust::Full, Trust::Isolated, Trust::BuiltIn] {
            let grant = Grant::new(None, vec![BUILT_IN.into(), "owner:1f".into()], trust);
            let stored = Grant::from(StoredGrant::from(grant));
            assert_eq!((stored.trust, stored.owner_mark), (trust, None));
        }
    }
}
