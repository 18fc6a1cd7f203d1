//! The lab's page: the tests of `apps/lab/tests` in a browser.

use crate::console::in_browser;

#[test]
fn every_guided_scenario_plays_to_its_end_and_no_text_overlaps() {
    in_browser("lab", &["scenarios"]);
}

#[test]
fn a_run_is_changed_by_hand_and_shared_as_a_link() {
    in_browser("lab", &["by-hand"]);
}
