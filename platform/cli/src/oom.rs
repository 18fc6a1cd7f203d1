//! The order in which Linux kills processes when memory runs out.

use std::fs;

const FILE: &str = "/proc/self/oom_score_adj";
/// The protection that `deploy/systemd/synod.service` gives a node, and that its children inherit.
const NODE_PROTECTION: i32 = 500;
const MAX_ADJUSTMENT: i32 = 1_000;

/// Makes the kernel prefer this process and its children to its parent as a victim. For processes
/// that run the programs of users.
pub fn yield_to_parent() {
    // Other systems lack the file, and the programs run all the same.
    let inherited = fs::read_to_string(FILE).ok().and_then(|text| text.trim().parse::<i32>().ok());
    if let Some(inherited) = inherited {
        fs::write(FILE, (inherited + NODE_PROTECTION).min(MAX_ADJUSTMENT).to_string()).ok();
    }
}
