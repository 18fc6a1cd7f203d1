//! The order of `cat out/*`, and tasks that do not advance, on this machine and on a cluster.

use std::fs;

use super::{Site, cluster};

/// Runs a job into a new folder. Returns the names as a shell lists them, the text of the files in
/// that order, and standard error.
fn listed(site: &Site, command: &str) -> (Vec<String>, String, String) {
    fs::remove_dir_all(site.path("out")).ok();
    let words = command.split(' ').chain(["--workers", "12", "--split", "500", "-o", "out"]);
    let ran = site.run(&words.collect::<Vec<_>>());
    let errors = String::from_utf8(ran.stderr).unwrap();
    assert!(ran.status.success(), "{errors}");
    let name = |entry: fs::DirEntry| entry.file_name().into_string().unwrap();
    let mut names: Vec<_> = fs::read_dir(site.path("out")).unwrap().flatten().map(name).collect();
    names.sort();
    let read = |name: &String| fs::read_to_string(site.path("out").join(name)).unwrap();
    let text = names.iter().map(read).collect();
    (names, text, errors)
}

fn check_order(site: &Site) {
    let lines = |step: u32| -> String {
        (0..1_000).map(|number| format!("{:04},x\n", number * step % 1_000)).collect()
    };
    let (sorted, mixed) = (lines(1), lines(377));
    site.write("in", &mixed);
    site.write("in.csv", &format!("id,name\n{mixed}"));

    for (command, expected, files) in [
        ("sort in", sorted.clone(), 10),
        ("run --map cat -i in", mixed.clone(), 10),
        ("sort --header in.csv", format!("id,name\n{sorted}"), 1),
        ("grep x -c name in.csv", format!("id,name\n{mixed}"), 1),
        ("sort in --reduces 12 --pad-names", sorted.clone(), 12),
    ] {
        let (names, text, errors) = listed(site, command);
        assert!(text == expected && !errors.contains("warning"), "{command}: {names:?} {errors}");
        assert!(names.len() == files && errors.contains(&format!("in {files} file")), "{errors}");
    }
    assert_eq!(site.status()["reduces"]["tasks"], 12);

    let (names, _, errors) = listed(site, "sort in --reduces 11");
    assert!(names[2] == "mr-out-10" && errors.contains("--pad-names"), "{errors}");
    site.program("unended", "cat > /dev/null; printf x");
    let (names, text, errors) = listed(site, "run --map ./unended -i in");
    assert!(names.len() == 10 && text.contains("x\nx") && !errors.contains("warning"), "{errors}");
    site.program("binary", r"cat > /dev/null; printf '\001'");
    let (names, _, errors) = listed(site, "run --map ./binary -i in");
    assert!(names.len() > 10 && errors.contains("--pad-names"), "no byte is added: {errors}");
}

fn check_timeout(site: &Site) {
    site.write("one", "a\n");
    let run = ["run", "-i", "one", "--max-attempts", "1", "--task-timeout"];
    let errors = site.refused(&[&run[..], &["200ms", "--map", "sleep 600"]].concat());
    assert!(errors.contains("read nothing") && errors.contains("--task-timeout"), "{errors}");
    assert_eq!(site.printed(&["count", "one", "--task-timeout", "1h"]), b"a\t1\n");
}

#[test]
#[ignore = "ci: starts real processes"]
fn files_list_in_order_and_a_stuck_task_is_ended() {
    let site = Site::new();
    check_timeout(&site);
    check_order(&site);
}

#[tokio::test]
#[ignore = "long: waits for a stuck task"]
async fn files_list_in_order_and_a_stuck_task_is_ended_on_a_cluster() {
    let (_cluster, site) = cluster::start(1, "slots = 2").await;
    check_timeout(&site);
    check_order(&site);
}
