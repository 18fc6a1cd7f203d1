//! Checks that no server can disable a safety rule. Services have their rules in a field, so the
//! compiler does not ensure that. Only one constructor makes a set that lacks a rule.

use crate::repository::{Finding, Repository};

const CONSTRUCTOR: &str = "Without::named";
/// The folders with code that runs in a server.
const SERVING: [&str; 4] = ["services/", "platform/", "drivers/runtime/", "sdk/"];

/// Files of servers that disable rules, and are neither simulations nor tests.
pub fn check(repository: &Repository) -> Vec<Finding> {
    let serves = |path: &str| {
        let is_trial = |name| matches!(name, "sim" | "sim.rs" | "tests" | "tests.rs");
        SERVING.iter().any(|folder| path.starts_with(folder)) && !path.split('/').any(is_trial)
    };
    let files = repository.ending_in(".rs");
    let faulty = files.filter(|(path, text)| serves(path) && text.contains(CONSTRUCTOR));
    let what = "disables a safety rule, which only simulations and tests may do";
    faulty.map(|(path, _)| Finding::about(path, what)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_disables_a_rule_is_found() {
        let findings = |path| check(&Repository::of_files(&[(path, CONSTRUCTOR)])).len();
        assert_eq!(findings("services/a/server/src/lib.rs"), 1);
        assert_eq!(findings("services/a/sim/src/lib.rs"), 0);
        assert_eq!(findings("services/a/core/src/tests.rs"), 0);
    }
}
