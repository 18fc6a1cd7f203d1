//! Checks that the disks of storage nodes are equally full.

use synod_error::{ErrorMessage, message};

/// The largest allowed difference between the fill levels of two disks, in percentage points.
const MAX_SPREAD_PERCENT: f64 = 10.0;
/// The fullest disk must reach this level. Disks that are nearly empty would pass any check.
const MIN_FILL_PERCENT: f64 = 2.0 * MAX_SPREAD_PERCENT;

/// The use of one disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fill {
    pub(super) disk: u64,
    pub(super) used_bytes: u64,
    pub(super) capacity_bytes: u64,
}

impl Fill {
    fn percent(&self) -> f64 {
        100.0 * self.used_bytes as f64 / self.capacity_bytes.max(1) as f64
    }
}

/// Describes the range of fill levels. The description is an error unless the disks are balanced.
pub(super) fn check(fills: &[Fill]) -> Result<String, ErrorMessage> {
    let order = |one: &&Fill, other: &&Fill| one.percent().total_cmp(&other.percent());
    let extremes = fills.iter().min_by(order).zip(fills.iter().max_by(order));
    let (emptiest, fullest) = extremes.ok_or("there is no disk")?;
    let (low, high) = (emptiest.percent(), fullest.percent());
    let range = format!(
        "{} disks are from {low:.1} % (disk {}) to {high:.1} % (disk {}) full",
        fills.len(),
        emptiest.disk,
        fullest.disk
    );
    if high - low > MAX_SPREAD_PERCENT {
        Err(message!("{range}, which is not balanced"))
    } else if high < MIN_FILL_PERCENT {
        Err(message!("{range}, which is too little to judge their balance"))
    } else {
        Ok(range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks three disks of 100, 200 and 300 bytes.
    fn check_used(used: [u64; 3]) -> Result<String, ErrorMessage> {
        let fill = |(used_bytes, disk)| Fill { disk, used_bytes, capacity_bytes: 100 * disk };
        check(&used.into_iter().zip(1..).map(fill).collect::<Vec<_>>())
    }

    #[test]
    fn disks_of_different_sizes_at_the_same_level_are_balanced() {
        let range = "3 disks are from 40.0 % (disk 1) to 50.0 % (disk 3) full";
        assert_eq!(check_used([40, 90, 150]).unwrap(), range);
    }

    #[test]
    fn an_injected_imbalance_is_found() {
        // Equal bytes on unequal disks, one disk just outside the range, and a new disk left empty.
        for used in [[80, 80, 80], [39, 90, 150], [45, 90, 0]] {
            assert!(
                check_used(used).unwrap_err().to_string().ends_with("not balanced"),
                "{used:?}"
            );
        }
    }

    #[test]
    fn nearly_empty_disks_prove_nothing() {
        assert!(check_used([9, 0, 0]).unwrap_err().to_string().contains("too little"));
        assert!(check(&[]).is_err());
    }
}
