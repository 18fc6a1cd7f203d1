//! MapReduce in the lab: its scenarios, its actions and its narration.

use synod_engine::Without;
use synod_lab::testing::{assert_narrates, broken, play};
use synod_mapreduce_sim::{LAB, MIXES, cluster, run};
use synod_sim::Plan;

#[test]
fn each_scenario_ends_as_its_text_says() {
    synod_lab::verify(&LAB);
}

#[test]
fn a_seeded_run_is_narrated_and_stays_the_same() {
    assert_narrates(run, &MIXES[0], "completed the job");
}

#[test]
fn the_workers_of_a_cluster_are_narrated() {
    let plan =
        Plan { seed: 1, mix: cluster::MIXES[0].clone(), max_events: 3_000, ..Plan::default() };
    let (_, mut narrative) =
        synod_sim::narrated(plan, |plan| cluster::run(plan, Without::default()));
    assert!(narrative.take().iter().any(|line| line.contains("finished map-0 of job")));
}

#[test]
fn a_failed_task_runs_again_and_a_job_can_be_cancelled() {
    let state = play(
        &LAB,
        "open mapreduce; fail n2; run until job=done; expect attempts=7 maps.0.attempts.0.state=failed",
    );
    assert_eq!(broken(&state), [""; 0]);
    assert_eq!(play(&LAB, "open mapreduce; run 1s; cancel")["overview"]["job"], "cancelled");
}

#[test]
fn a_job_near_its_input_survives_faults_and_can_be_cancelled() {
    let open = "open mapreduce placement=near-input; run 3s";
    for fault in ["crash n2", "crash n2; restart n2", "crash n1; run 1s; restart n1", "fail n3"] {
        let state = play(&LAB, &format!("{open}; {fault}; run until job=done"));
        assert_eq!(broken(&state), [""; 0], "{fault}");
    }
    play(&LAB, &format!("{open}; cancel; run 2s; expect job=cancelled; expect n2 n3 state=idle"));
}

#[test]
fn a_word_count_takes_the_users_words_and_checks_its_output() {
    let own = "open mapreduce job=word-count maps=1; input 0 你好 世界 你好; run until job=done";
    assert_eq!(play(&LAB, own)["overview"]["words"]["counts"]["你好"], 2);
    play(&LAB, "open mapreduce job=word-count bad_record=fails; run until job=failed");
    let early =
        "open mapreduce job=word-count without=reduces_wait_for_all_maps; run until job=done";
    assert!(broken(&play(&LAB, early)).contains(&"The counts are right"));
}
