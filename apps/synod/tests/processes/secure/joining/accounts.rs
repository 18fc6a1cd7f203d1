//! Apps run as users of their own, and cannot read the keys of their machine.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;

use synod_io::process::KillOnDrop;

use super::*;
use crate::tasks::programs::can_switch_users;

const NOBODY: u32 = 65_534;

/// Applies an app with a volume that runs `script`, and then stays.
fn apply(machines: &Machines, name: &str, keys: &str, script: &str) {
    let file = format!(
        "name = '{name}'\ncommand = '{script}; echo ready; exec sleep 600'\nvolume = 'data'\n{keys}
         [update]\nmin_healthy = '1ms'\nunlist = '0s'"
    );
    fs::write(machines.dir.path().join("app.toml"), file).unwrap();
    machines.done(1, "tasks apply app.toml");
}

/// The output of an app's latest task, once its script has ended.
async fn output(machines: &Machines, name: &str) -> String {
    until("the script has ended", async || {
        Some(machines.on(1, &format!("tasks logs {name}")).out.strip_suffix("ready\n")?.to_owned())
    })
    .await
}

/// Runs a script once, with the default settings.
fn run_once(machines: &Machines, script: &str) -> Ran {
    run(machines.command(1, "tasks run --wait -- sh -c").arg(script))
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn an_app_keeps_its_own_user_and_reads_nothing_of_the_node_or_of_other_apps() {
    if !can_switch_users() {
        return;
    }
    let machines = Machines::new();
    machines.init("--services tasks");
    let key = machines.path(1, "tls/cert.key");

    // An app moves from the agent's user with its files. The target of a link stays as it is.
    let script = format!("mkdir data/a; echo kept >data/a/file; ln -s {} data/key", key.display());
    apply(&machines, "web", "user = 'root'", &script);
    output(&machines, "web").await;
    machines.wait_for(1, "doctor", "apps can read the key").await;
    let script = "chmod 600 data/a/file && cat data/a/file && touch $HOME/own && id -u";
    apply(&machines, "web", "user = '@app'", script);
    let moved = output(&machines, "web").await;
    assert!(moved.starts_with("kept\n") && moved != "kept\n0\n", "{moved}");
    assert_eq!(key.metadata().unwrap().uid(), 0);
    assert!(!machines.on(1, "doctor").out.contains("apps can read the key"));

    apply(&machines, "web", "", &format!("{script}; echo again"));
    assert_eq!(output(&machines, "web").await, format!("{moved}again\n"));

    let container = machines.objects(1, "tasks ps web")[0]["container"].take();
    let script = format!(
        "cd $MESOS_SANDBOX; echo $USER
         for path in {} ../../journal ../../volumes/web.0 ../../volumes/web.0.lock ../{}; do test -r $path && echo $path; done; true",
        key.display(),
        container.as_str().unwrap()
    );
    let ran = run_once(&machines, &script);
    assert!(ran.out.starts_with("app-") && ran.out.lines().count() == 1, "{ran:?}");
    let uid = moved.lines().last().unwrap();
    let ran = machines.on(1, &format!("tasks run --wait --user @app:{uid} -- true"));
    assert!(ran.err.contains("must be an account"), "{ran:?}");
    machines.done(1, "tasks stop web");

    // A user with a prefix needs no account on the machine.
    for words in
        ["users add ann", "roles grant team read,write tasks team-", "users grant ann team"]
    {
        machines.done(1, words);
    }
    machines.done(2, &format!("connect {}", machines.invite(1, "--user ann")));
    assert!(
        machines.done(2, "tasks run --name team-a --wait -- printenv USER").starts_with("app-")
    );
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn a_uid_is_shared_only_with_those_who_may_read_its_secrets() {
    if !can_switch_users() {
        return;
    }
    let machines = Machines::new();
    machines.init("--services kv,tasks");
    for words in [
        "kv put password theirs",
        "users add ann",
        "roles grant team read,write,admin tasks team-",
        "users grant ann team",
    ] {
        machines.done(1, words);
    }
    machines.done(2, &format!("connect {}", machines.invite(1, "--user ann")));
    let write = |name: &str, keys: &str| {
        let file = format!(
            "name = '{name}'\ncommand = 'sleep 600'\ncpus = 0.1\n{keys}
             [update]\nmin_healthy = '1ms'\nunlist = '0s'"
        );
        fs::write(machines.dir.path().join("app.toml"), file).unwrap();
    };
    let applied_uid = |machine, name: &str| {
        machines.done(machine, "tasks apply app.toml");
        machines.done(1, &format!("tasks exec {name} -- id -u"))
    };
    let one_off_uid = |machine| machines.done(machine, "tasks run --from app.toml -- id -u");

    write("team-a", "");
    let first = applied_uid(2, "team-a");
    assert_eq!(one_off_uid(2), first);

    // Ann could roll back to her version, which would then run beside the secret.
    write("team-a", "secrets = { P = 'password' }");
    let with_secret = applied_uid(1, "team-a");
    assert_ne!(with_secret, first);
    assert_eq!(one_off_uid(1), with_secret);

    // Leaving the secret out of the file gives her no way to the tasks that have it.
    write("team-a", "");
    assert_ne!(one_off_uid(2), with_secret);
    assert_eq!(applied_uid(1, "team-a"), with_secret);
    let ran = machines.on(2, "tasks exec team-a -- true");
    assert!(ran.code == Some(3) && ran.err.contains("shares its user"), "{ran:?}");
    assert_ne!(applied_uid(2, "team-a"), with_secret);
    machines.done(1, "tasks stop team-a");
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn a_unit_takes_over_the_tasks_of_an_unprivileged_node_and_does_not_make_it_root() {
    if !can_switch_users() {
        return;
    }
    let machines = Machines::new();
    let (root, data) = (machines.dir.path(), machines.path(1, "data"));
    fs::set_permissions(root, fs::Permissions::from_mode(0o755)).unwrap();
    let copy = root.join("synod");
    fs::copy(program(), &copy).unwrap();
    fs::create_dir_all(&data).unwrap();
    fs::create_dir(machines.path(1, "tls")).unwrap();
    for folder in [&data, &machines.path(1, "tls"), &machines.path(1, "")] {
        chown(folder, Some(NOBODY), Some(NOBODY)).unwrap();
    }
    // The unit hides the outermost folder of the node's user, so the keys must lie outside it.
    let mut init = synod_of(&copy, root);
    init.args(format!("init --services tasks,jobs {}", machines.flags(1)).split_whitespace());
    run(init.uid(NOBODY).gid(NOBODY)).expect_code(0);
    chown(machines.path(1, ""), Some(0), Some(0)).unwrap();

    // The node cannot keep a job's programs from its key, so it runs none.
    fs::write(root.join("input"), "a\n").unwrap();
    let ran = machines.on(1, "job run --run-on cluster --map cat -i input");
    assert!(ran.code != Some(0) && ran.err.contains("cannot isolate programs"), "{ran:?}");

    apply(&machines, "old", "user = 'nobody'", "echo $$");
    let pid = output(&machines, "old").await;
    machines.on(1, "tasks --timeout-ms 500 run --name new --restart never -- id -u");
    machines.wait_for(1, "tasks explain new", "cannot give the app a user of its own").await;

    let unit = || {
        let mut unit = synod_of(&copy, root);
        unit.args(["tasks", "agent", "--for", "nobody", "--dir"]).arg(&data);
        unit
    };
    let running = KillOnDrop(unit().spawn().unwrap());
    let uid = until("the waiting app runs", async || {
        machines.on(1, "tasks logs new").out.trim().parse::<u32>().ok()
    });
    assert!(uid.await > NOBODY);
    assert_eq!(output(&machines, "old").await, pid);
    assert_eq!(machines.done(1, "tasks exec old -- id -un"), "nobody\n");
    assert_eq!(machines.objects(1, "tasks agents").len(), 1);
    let ran = machines.on(1, "tasks run --wait --user root -- true");
    assert!(ran.code == Some(1) && ran.err.contains("lacks it in --users"), "{ran:?}");
    machines.done(1, "tasks stop old");

    // The node's user may put another folder in the agent's place, with links in it.
    drop(running);
    fs::rename(data.join("agent"), data.join("earlier")).unwrap();
    fs::create_dir(data.join("agent")).unwrap();
    symlink(&copy, data.join("agent/journal")).unwrap();
    let ran = run(&mut unit());
    assert!(ran.code == Some(6) && ran.err.contains("journal is a link"), "{ran:?}");
}
