//! Schedules on a master whose wall clock steps.

use std::fs;

use super::start;
use crate::cluster::until;
use crate::preload::ShiftedClock;

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn schedules_follow_a_corrected_clock() {
    let mut cluster = start(1, "").await;
    cluster.kill(1);
    let clock = ShiftedClock::new(&cluster.path(""), -86_400);
    cluster.run_command(1, cluster.preloaded(&clock.library));
    cluster.ready().await;

    let schedule = async |name: &str, cron: &str| {
        let append = format!("echo >> {:?}", cluster.path(name));
        let run = ["tasks", "run", "--name", name, "--schedule", cron, "--", "sh", "-c", &append];
        let is_added =
            async || (cluster.synod_with_long_timeout(&run).code == Some(0)).then_some(());
        until("the app is added", is_added).await;
    };
    let runs = |name: &str| fs::read(cluster.path(name)).map_or(0, |lines| lines.len());
    schedule("tick", "* * * * * *").await;

    clock.set_ahead(0);
    let hour_before = (synod_io::clock::now_s() / 3_600 + 23) % 24;
    schedule("daily", &format!("0 {hour_before} * * *")).await;
    for ahead_s in [0, 86_400, 0] {
        clock.set_ahead(ahead_s);
        let before = runs("tick");
        until("the runs go on", async || (runs("tick") >= before + 2).then_some(())).await;
        assert_eq!(runs("daily"), 0);
    }
}
