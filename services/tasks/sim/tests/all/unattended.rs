//! Apps that nobody watches: periodic runs, volumes, services that exit, and machines that do not return.

use synod_engine::NodeId;
use synod_tasks_core::{
    AppOptions, AppSpec, Order, Policy, Refusal, Restart, RolloutState, Schedule, agent,
};
use synod_tasks_sim::Program::{Crashing, Good};
use synod_tasks_sim::{Program, Simulation, app, resources, settings};

fn machines(count: usize) -> Simulation {
    Simulation::new(&vec![resources(4, 4_000); count])
}

fn submit(sim: &mut Simulation, spec: AppSpec, options: &AppOptions) -> Result<(), Refusal> {
    sim.order(&Order::Apply {
        spec: spec.into(),
        settings: settings(1, 0),
        options: options.clone(),
    })
}

fn problems(sim: &mut Simulation) -> Vec<String> {
    sim.view().health().problems.iter().map(|problem| problem.kind.to_string()).collect()
}

fn restart(sim: &mut Simulation, name: &str, abandons_volumes: bool) -> Order {
    let generation = sim.view().registry.apps[&name.into()].generation();
    let order = Order::Restart { name: name.into(), generation, abandons_volumes };
    sim.order(&order).unwrap();
    order
}

fn periodic() -> AppOptions {
    let mut options = AppOptions::default();
    options.schedule = Some(Schedule { cron: "* * * * *".into(), time_zone: "UTC".into() });
    options
}

#[test]
fn a_scheduled_time_starts_one_run_whichever_masters_receive_it() {
    let mut sim = machines(2);
    let report = AppSpec { restart: Restart::Never, ports: 0, ..app("report", 1) };
    submit(&mut sim, report.clone(), &periodic()).unwrap();
    sim.pass(5_000);
    assert_eq!((sim.launch_count(), problems(&mut sim)), (0, vec![]));

    for run in 1..=3 {
        let trigger = Order::Trigger("report".into(), sim.view().now_ms);
        sim.order(&trigger).unwrap();
        sim.change_master();
        sim.order(&trigger).unwrap();
        sim.pass(3_000);
        let early = Order::Trigger("report".into(), sim.view().now_ms);
        assert!(matches!(sim.order(&early), Err(Refusal::Conflict(_))), "runs do not overlap");

        // Neither a new version nor a new count touches the run.
        submit(
            &mut sim,
            AppSpec { json: format!("{{\"a\":{run}}}").into(), ..report.clone() },
            &periodic(),
        )
        .unwrap();
        sim.order(&Order::Scale("report".into(), 2)).unwrap();
        sim.pass(1_000);
        sim.order(&Order::Scale("report".into(), 1)).unwrap();
        sim.finish(&sim.running()[0]);
        sim.pass(1_000);
        sim.change_master();
        sim.order(&trigger).unwrap();
        sim.pass(3_000);
        assert_eq!((sim.launch_count(), sim.running()), (run, vec![]));
    }

    let again = restart(&mut sim, "report", false);
    sim.pass(1_000);
    sim.finish(&sim.running()[0]);
    sim.pass(1_000);
    sim.order(&again).unwrap();
    sim.pass(1_000);
    assert_eq!(sim.launch_count(), 4);
}

#[test]
fn ports_are_not_shared() {
    let (mut sim, mut options) = (machines(1), AppOptions::default());
    options.port = Some(8_080);
    submit(&mut sim, app("web", 1), &options).unwrap();
    sim.change_master();
    let refusal = submit(&mut sim, app("other", 1), &options).unwrap_err();
    assert_eq!(refusal.to_string(), "port 8080 belongs to web");
    options.port = Some(50);
    assert!(
        submit(&mut sim, app("other", 1), &options)
            .unwrap_err()
            .to_string()
            .contains("gives to tasks")
    );
}

#[test]
fn a_service_that_has_finished_is_reported_and_started_again_by_apply_and_scale() {
    let mut sim = machines(1);
    let web = AppSpec { restart: Restart::OnFailure, ..Good.app("web", 2, 1) };
    let apply = Order::apply(web.into(), settings(1, 0));
    sim.order(&apply).unwrap();
    for order in [apply, Order::Scale("web".into(), 2)] {
        sim.pass(40_000);
        sim.finish(&sim.running()[0]);
        sim.pass(40_000);
        assert_eq!(problems(&mut sim), ["instances_finished"]);
        assert!(sim.explain("web").contains("1 of 2 instances are ready"));
        sim.order(&order).unwrap();
        sim.pass(3_000);
        assert_eq!((sim.running().len(), problems(&mut sim)), (2, vec![]));
    }
}

#[test]
fn an_unreachable_task_is_replaced_after_the_delay_of_its_app() {
    let (mut sim, mut options) = (
        Simulation::with_stopped_agents(&vec![resources(4, 4_000); 2], &[1]),
        AppOptions::default(),
    );
    options.replace_after_ms = Some(2_000);
    submit(&mut sim, Good.app("quick", 1, 1), &options).unwrap();
    submit(&mut sim, Good.app("slow", 1, 1), &AppOptions::default()).unwrap();
    sim.start_agent(1);
    sim.pass(3_000);

    sim.power_off(0);
    let unreachable_ms = sim.view().policy.unreachable_ms;
    sim.pass(unreachable_ms);
    assert_eq!(sim.running().len(), 0);
    sim.pass(3_000);
    assert_eq!(sim.running(), ["quick.0.3"]);
    let explained = sim.explain("slow");
    assert!(
        explained.contains("0 of 1 instances are ready") && explained.contains("it is replaced in"),
        "{explained}"
    );
}

#[test]
fn a_dead_machine_holds_up_no_service_and_no_schedule_for_a_minute_unless_it_has_a_volume() {
    let mut sim = Simulation::with_policy(&vec![resources(8, 4_000); 2], Policy::default());
    sim.drain(&[2]);
    let once = |name| AppSpec { restart: Restart::Never, ports: 0, ..app(name, 1) };
    for spec in
        [Good.app("web", 1, 1), AppSpec { instances: 1, ..with_volume(Good, 1) }, once("job")]
    {
        submit(&mut sim, spec, &AppOptions::default()).unwrap();
    }
    submit(&mut sim, once("report"), &periodic()).unwrap();
    let trigger = |sim: &mut Simulation| {
        let now_ms = sim.view().now_ms;
        sim.order(&Order::Trigger("report".into(), now_ms)).unwrap();
        sim.pass(3_000);
    };
    trigger(&mut sim);

    // Without another agent, giving the tasks up would only end them on their agent's return.
    let before = sim.running();
    sim.isolate(0);
    sim.pass(60_000);
    sim.heal();
    sim.pass(10_000);
    assert_eq!((sim.running(), before.len()), (before.clone(), 4));

    sim.drain(&[]);
    sim.power_off(0);
    sim.pass(50_000);
    trigger(&mut sim);
    assert_eq!(sim.running(), ["report.0.6", "web.0.5"]);
}

fn with_volume(program: Program, build: u64) -> AppSpec {
    let spec = program.app("db", 2, build);
    AppSpec { json: spec.json.replace('}', r#","synod":{"volume":"data"}}"#).into(), ..spec }
}

/// The machine of each running task, by instance. No instance may have two tasks.
fn places(sim: &Simulation) -> [Option<usize>; 2] {
    let (world, mut places) = (sim.world(), [None; 2]);
    for (number, machine) in world.machines.iter().enumerate() {
        for task in machine.running().filter(|task| &*task.name == "db") {
            let instance = usize::from(task.key.1.starts_with("db.1."));
            assert_eq!(places[instance].replace(number), None, "two tasks use one volume");
        }
    }
    places
}

#[test]
fn an_instance_stays_with_its_volume_until_the_operator_gives_it_up() {
    let mut sim = machines(3);
    submit(&mut sim, with_volume(Good, 1), &AppOptions::default()).unwrap();
    sim.pass(3_000);
    let homes = places(&sim);
    let stays = |sim: &mut Simulation| {
        for _ in 0..400 {
            sim.pass(50);
            let now = places(sim);
            assert!(
                (0..2).all(|at| now[at].is_none() || now[at] == homes[at]) && now != [None; 2],
                "{now:?}"
            );
        }
        assert_eq!(places(sim), homes);
        let view = sim.view();
        view.rollout(&view.registry.apps[&"db".into()]).unwrap().state
    };

    submit(&mut sim, with_volume(Good, 2), &AppOptions::default()).unwrap();
    sim.change_master();
    assert_eq!(stays(&mut sim), RolloutState::Done);
    submit(&mut sim, with_volume(Crashing, 3), &AppOptions::default()).unwrap();
    sim.pass(5_000);
    sim.order(&Order::Rollback("db".into(), None)).unwrap();
    assert_eq!(stays(&mut sim), RolloutState::RolledBack);
    sim.order(&Order::Scale("db".into(), 0)).unwrap();
    sim.pass(3_000);
    sim.order(&Order::Forget("db".into())).unwrap();
    sim.change_master();
    // Without their volumes, the instances would now avoid the busier machine.
    sim.order(&Order::run(app("busy", 1).into())).unwrap();
    sim.pass(3_000);
    submit(&mut sim, with_volume(Good, 4), &AppOptions::default()).unwrap();
    sim.pass(1_000);
    assert_eq!(stays(&mut sim), RolloutState::Done);

    let (machine, node) = (homes[0].unwrap(), homes[0].unwrap() as u64 + 1);
    sim.drain(&[node]);
    stays(&mut sim);
    let departure = sim.view().departure(NodeId(node));
    assert!(
        departure.progress.contains("--abandon-volumes")
            && departure.losses[0].affected == ["db.0"],
        "{departure:?}"
    );
    sim.drain(&[]);

    // A task is not stopped if its agent could start no other.
    sim.send_to_agent(machine, agent::Input::Trouble(Some("the disk is full".into())));
    sim.pass(1_000);
    submit(&mut sim, with_volume(Good, 5), &AppOptions::default()).unwrap();
    assert_eq!(stays(&mut sim), RolloutState::Failed);
    sim.order(&Order::Rollback("db".into(), None)).unwrap();
    assert_eq!(stays(&mut sim), RolloutState::RolledBack);
    let generation = sim.view().registry.apps[&"db".into()].generation();
    let refusal =
        sim.order(&Order::Restart { name: "db".into(), generation, abandons_volumes: false });
    assert!(refusal.unwrap_err().to_string().ends_with("the disk is full"));

    // The agent is declared gone, and returns under a new id.
    sim.power_off(machine);
    let policy = sim.view().policy;
    sim.pass(policy.unreachable_ms + policy.gone_ms + 5_000);
    assert!(sim.explain("db").contains("instance 0 stays with its volume"));
    sim.start_agent(machine);
    stays(&mut sim);

    sim.power_off(machine);
    sim.pass(policy.unreachable_ms + 1_000);
    restart(&mut sim, "db", true);
    sim.pass(10_000);
    let moved = places(&sim);
    assert!(moved[0].is_some_and(|at| at != machine) && moved[1] == homes[1], "{moved:?}");
}

/// The state of the database's update, and the version that it should run.
fn outcome(sim: &mut Simulation) -> (RolloutState, u32) {
    let view = sim.view();
    let app = &view.registry.apps[&"db".into()];
    (view.rollout(app).unwrap().state, app.version())
}

#[test]
fn a_failed_update_of_an_app_with_a_volume_waits_for_the_operator() {
    let (mut sim, options) = (machines(2), AppOptions::default());
    submit(&mut sim, with_volume(Good, 1), &options).unwrap();
    sim.pass(3_000);
    let untouched = sim.running().into_iter().find(|task| task.starts_with("db.1.")).unwrap();

    // The second definition has no volume, but its rollback would meet the data of the first.
    for (spec, version) in [(with_volume(Crashing, 2), 2), (Crashing.app("db", 2, 3), 3)] {
        submit(&mut sim, spec, &options).unwrap();
        sim.pass(30_000);
        sim.change_master();
        sim.pass(30_000);
        assert_eq!(outcome(&mut sim), (RolloutState::Failed, version));
        assert!(sim.running().contains(&untouched));
        assert!(sim.explain("db").contains("has a volume, so it was not rolled back to version 1"));
        assert!(sim.view().health().problems.iter().any(|problem| problem.kind == "updates_stuck"));
    }

    submit(&mut sim, with_volume(Good, 1), &options).unwrap();
    sim.pass(5_000);
    assert_eq!(outcome(&mut sim), (RolloutState::Done, 1));
    assert!(sim.running().contains(&untouched));
}

#[test]
fn a_failed_version_that_exits_with_0_takes_no_further_volume() {
    let (mut sim, options) = (machines(2), AppOptions::default());
    submit(&mut sim, with_volume(Good, 1), &options).unwrap();
    sim.pass(3_000);
    let old = sim.running();

    let spec = AppSpec { restart: Restart::OnFailure, ..with_volume(Program::Hanging, 2) };
    submit(&mut sim, spec, &options).unwrap();
    while sim.running().iter().all(|task| old.contains(task)) {
        sim.pass(50);
    }
    let new = sim.running().into_iter().find(|task| !old.contains(task)).unwrap();
    sim.finish(&new);
    sim.pass(60_000);
    assert_eq!(outcome(&mut sim), (RolloutState::Failed, 2));
    assert!(matches!(&sim.running()[..], [task] if old.contains(task)));
}

#[test]
fn a_failed_version_does_not_take_the_volume_of_an_old_task_that_ends() {
    let (mut sim, options) = (machines(2), AppOptions::default());
    submit(&mut sim, with_volume(Good, 1), &options).unwrap();
    sim.pass(3_000);
    let untouched = sim.running().into_iter().find(|task| task.starts_with("db.1.")).unwrap();
    submit(&mut sim, with_volume(Crashing, 2), &options).unwrap();
    sim.pass(30_000);
    assert_eq!(outcome(&mut sim), (RolloutState::Failed, 2));

    sim.crash(&untouched);
    sim.pass(30_000);
    sim.change_master();
    sim.pass(30_000);
    assert_eq!(sim.view().registry.apps[&"db".into()].slots[&1].version, 1);
    assert!(sim.explain("db").contains("to protect its volume"));

    submit(&mut sim, with_volume(Good, 3), &options).unwrap();
    sim.pass(5_000);
    assert_eq!(outcome(&mut sim), (RolloutState::Done, 3));
    assert_eq!(sim.running().len(), 2);
}
