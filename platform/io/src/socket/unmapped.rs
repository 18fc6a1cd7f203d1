//! The uid under which Linux reports all users that a user namespace does not map (`user_namespaces(7)`).

use std::fs::read_to_string;
use std::path::Path;
use std::sync::LazyLock;

/// The default of `/proc/sys/kernel/overflowuid`.
const USUAL_OVERFLOW_UID: u32 = 65_534;

/// Whether the kernel reports this uid also for users that this process's namespace does not map.
/// Such a uid identifies nobody, even if the namespace has a user with that number.
pub fn is_ambiguous(uid: u32) -> bool {
    static AMBIGUOUS: LazyLock<Option<u32>> = LazyLock::new(|| {
        let is_complete = match read_to_string("/proc/self/uid_map") {
            Ok(map) => maps_all_users(&map),
            // A kernel without user namespaces lacks only this file. Without `/proc`, nothing is known.
            Err(_) => Path::new("/proc/self").exists(),
        };
        let overflow = read_to_string("/proc/sys/kernel/overflowuid").unwrap_or_default();
        (!is_complete).then(|| overflow.trim().parse().unwrap_or(USUAL_OVERFLOW_UID))
    });
    cfg!(target_os = "linux") && *AMBIGUOUS == Some(uid)
}

/// Each line has the first uid inside, the first uid outside, and a count. Ranges never overlap.
fn maps_all_users(map: &str) -> bool {
    let counts = map.lines().filter_map(|line| line.split_whitespace().nth(2)?.parse::<u64>().ok());
    counts.sum::<u64>() == u64::from(u32::MAX)
}

#[test]
fn only_a_map_of_all_uids_is_complete() {
    assert!(maps_all_users("         0          0 4294967295\n"));
    assert!(maps_all_users("0 1 1\n1 0 1\n2 2 4294967293\n"));
    for map in ["", "65534 4001 1\n", "0 1000 1\n1 100000 65536\n"] {
        assert!(!maps_all_users(map), "{map}");
    }
}
