//! Scenarios as text. They name a model, so as tests inside the crate they would compile every model once more.

use synod_explore::Trail;
use synod_trials::models::{History, Model, leaders};

fn raft() -> Model {
    Model::named("raft").expect("a model")
}

#[test]
fn a_scenario_round_trips() {
    let (model, size) = (raft(), raft().sizes[0]);
    let commands = vec!["timeout n1 Election".to_owned(), "crash n2".to_owned()];
    let end = synod_explore::End::Stuck;
    let trail = Trail { commands: commands.clone(), end };
    let read = History::read(&model, size, &model.scenario(size, &trail)).expect("a history");
    assert_eq!((read.commands, read.lines), (commands, vec![3, 4]));
    assert_eq!(read.size.nodes, size.nodes);
}

#[test]
fn a_parse_error_names_its_line() {
    let read = |text: &str| History::read(&raft(), raft().sizes[0], text).unwrap_err();
    assert_eq!(read("# nothing\n").line, None);
    assert_eq!(read("engine zab").line, Some(1));
    assert_eq!(read("\nnodes 10").line, Some(2));
}

#[test]
fn the_final_leaders_are_reported() {
    let steps = |steps: &[(&str, &[&str])]| {
        let lines = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect();
        let steps: Vec<_> =
            steps.iter().map(|(command, came)| ((*command).to_owned(), lines(came))).collect();
        leaders(&steps)
    };
    let both = [("a", &["n1 led by n1 in epoch 1", "n2 led by n2 in epoch 2"][..])];
    assert_eq!(steps(&both), ["n1 in epoch 1", "n2 in epoch 2"]);
    assert_eq!(steps(&[both[0], ("crash n1", &[])]), ["n2 in epoch 2"]);
    assert_eq!(steps(&[both[0], ("b", &["n2 leaderless", "n1 led by n2 in epoch 3"])]), [""; 0]);
}
