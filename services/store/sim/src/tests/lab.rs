//! The store in the lab: its scenarios, its actions and its narration.

use synod_lab::Lab;
use synod_lab::testing::{assert_narrates, broken, play};

use crate::{LAB, MIXES, run};

#[test]
fn each_scenario_ends_as_its_text_says() {
    synod_lab::verify(&LAB);
}

#[test]
fn a_seeded_run_is_narrated_and_stays_the_same() {
    assert_narrates(run, &MIXES[0], "acknowledged the request");
}

/// The write reaches only the first W nodes, and the read only the last R.
#[test]
fn a_read_can_be_stale_exactly_if_w_plus_r_is_at_most_n() {
    for (n, w, r) in
        (2..=4).flat_map(|n| (1..=n).flat_map(move |w| (1..=n).map(move |r| (n, w, r))))
    {
        let split = |at: u32| {
            let side = |ids: std::ops::RangeInclusive<u32>| {
                ids.map(|id| format!("n{id} ")).collect::<String>()
            };
            match (1..n).contains(&at) {
                true => format!("partition {}| {}", side(1..=at), side(at + 1..=n)),
                false => "heal".into(),
            }
        };
        let state = play(
            &LAB,
            &format!(
                "open quorums n={n} w={w} r=1; {}; write n1; run until last.outcome=acknowledged
             set r {r}; {}; settle; read n{n}; run until last.outcome!=pending",
                split(w),
                split(n - r)
            ),
        );
        let is_stale = w + r <= n;
        let outcome = if is_stale { "stale" } else { "current" };
        assert_eq!(state["overview"]["last"]["outcome"], outcome, "N = {n}, W = {w}, R = {r}");
        assert_eq!(broken(&state).len(), usize::from(is_stale));
    }
}

#[test]
fn quorums_above_n_are_refused() {
    let error = Lab::new(vec![LAB]).execute("open quorums n=3; set w 4; write n1").unwrap_err();
    assert!(error.to_string().contains("at most N"), "{error}");
}
