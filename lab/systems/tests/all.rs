//! The key-value service in the lab, and what must hold for all systems.

use serde_json::Value;
use synod_engine::Random;
use synod_lab::{Lab, verify};
use synod_lab_systems::all;

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().expect("a list").iter()
}

#[test]
fn each_scenario_of_the_key_value_service_ends_as_its_text_says() {
    verify(all().iter().find(|spec| spec.name == "kv").unwrap());
}

#[test]
fn the_key_value_service_is_linearizable_and_answers_after_random_faults() {
    let commands = [
        "append C1 x 一",
        "append C2 x b",
        "put C2 x c",
        "get C1 x",
        "get C2 x",
        "step 5",
        "step 20",
        "run 700ms",
        "drop *->C1",
        "duplicate C2->*",
        "delay C1->* 3s",
        "isolate n1",
        "heal",
        "crash n1; restart n1",
        "crash n2; restart n2",
        "crash C1; restart C1",
    ];
    let mut lab = Lab::new(all());
    for seed in 0..6 {
        let mut random = Random::new(seed);
        lab.execute(&format!("open kv seed={seed}; run 1s")).unwrap();
        for _ in 0..40 {
            // A busy client refuses a request, and a message may not be in flight.
            if let Err(error) = lab.execute(commands[random.below(commands.len() as u64) as usize])
            {
                assert!(!error.message.contains("cannot continue"), "{error}");
            }
        }
        let state = lab.execute("heal; run until C1 C2 request=none").unwrap();
        assert!(items(&state["invariants"]).all(|it| it["broken"].is_null()), "{}", state["link"]);
    }
}

#[test]
fn every_system_names_its_paper_and_its_differences() {
    let mut lab = Lab::new(all());
    for spec in all() {
        let textbook = lab.execute(&format!("open {}", spec.name)).unwrap()["textbook"].take();
        assert!(textbook["url"].as_str().unwrap().starts_with("http"), "{}", spec.name);
        assert!(items(&textbook["differences"]).count() > 0, "{}", spec.name);
    }
}

#[test]
fn the_manual_lists_every_system_and_exercise_and_its_scenario_plays() {
    let manual = include_str!("../../../docs/learn/teaching.md");
    for spec in all() {
        assert!(manual.contains(&format!("`{}`: ", spec.name)), "{}", spec.name);
    }
    for exercise in Lab::new(all()).exercises() {
        assert!(manual.contains(&format!("`{exercise}`")), "{exercise}");
    }
    let example = manual.split("```text\n").nth(1).unwrap().split("```").next().unwrap();
    synod_lab::Course::parse(example, &all()).unwrap().check(&all()).unwrap();
}
