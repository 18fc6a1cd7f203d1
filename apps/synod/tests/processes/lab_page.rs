//! The lab's page: the tests of `lab/server/tests` in a browser.

use crate::console::in_browser;

#[test]
#[ignore = "long: takes minutes in Chromium"]
fn every_guided_scenario_plays_to_its_end() {
    in_browser("lab/server", &["scenarios"]);
}

#[test]
#[ignore = "long: needs Chromium"]
fn every_scenario_ends_in_view_and_no_text_overlaps() {
    in_browser("lab/server", &["layout"]);
}

#[test]
#[ignore = "long: needs Chromium"]
fn a_run_is_changed_by_hand_and_shared_as_a_link() {
    in_browser("lab/server", &["by-hand"]);
}

#[test]
#[ignore = "long: needs Chromium, for minutes"]
fn the_page_has_the_papers_names_and_a_teachers_exercises() {
    in_browser("lab/server", &["teaching", "source"]);
}

#[test]
#[ignore = "long: needs Chromium, for minutes"]
fn every_action_is_in_view_on_a_small_laptop_and_axe_finds_nothing() {
    in_browser("lab/server", &["access"]);
}

#[test]
#[ignore = "long: needs Chromium, for minutes"]
fn a_failure_of_a_students_program_is_stepped_to_its_violation() {
    in_browser("lab/server", &["recorded"]);
}
