//! `synod kv lock` in a terminal, under a shell with job control.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use synod_io::process::KillOnDrop;

use crate::cluster::{Cluster, synod_of, until};
use crate::verbs::expect;

/// A shell on a pseudo-terminal, which stays open after its script.
struct Session<'a> {
    cluster: &'a Cluster,
    script: KillOnDrop,
}

impl<'a> Session<'a> {
    /// In `script`, `lock` runs its arguments under the lock `job`.
    fn start(cluster: &'a Cluster, ttl: &str, script: &str) -> Option<Self> {
        if Command::new("script").arg("--version").output().is_err() {
            synod_skip::skipped("`script` of util-linux is not installed");
            return None;
        }
        let lock = format!(r#""$PROGRAM" kv --cluster cluster.toml lock job --ttl {ttl} --"#);
        let script = script.replace("lock", &lock);
        fs::write(
            cluster.path("session"),
            format!("{script}\nread -r line; echo \"shell: $line\""),
        )
        .unwrap();

        let mut command = synod_of(Path::new("script"), &cluster.path(""));
        command.env("SHELL", "/bin/sh").env("PROGRAM", env!("CARGO_BIN_EXE_synod"));
        command.args(["-qfec", "exec bash -m session", "/dev/null"]).stdin(Stdio::piped());
        command.stdout(File::create(cluster.path("screen")).unwrap());
        Some(Self { cluster, script: KillOnDrop(command.spawn().unwrap()) })
    }

    fn press(&mut self, keys: &str) {
        self.script.0.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    async fn shows(&self, text: &str) {
        let screen = || fs::read_to_string(self.cluster.path("screen")).unwrap();
        until(text, async || screen().contains(text).then_some(())).await;
    }

    /// Waits until the process whose id is in `file` is in one of these states. `X` is an exited one.
    async fn reaches(&self, file: &str, states: &str) {
        until(&format!("{file} is in the state {states}"), async || {
            let pid =
                fs::read_to_string(self.cluster.path(file)).ok()?.trim().parse::<u32>().ok()?;
            let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or(") X".into());
            states.contains(stat.rsplit_once(") ")?.1.chars().next()?).then_some(())
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "ci: needs `script` of util-linux"]
async fn a_lost_lock_ends_all_children_and_returns_the_terminal() {
    let cluster = Cluster::start(1).await;
    fs::write(cluster.path("step"), "trap '' TERM; echo $$ >$1; exec sleep 600").unwrap();
    // `timeout` makes a process group of its own.
    let work =
        "read -r line; echo \"read: $line\"; sh step child & timeout 600 sh step apart; true";
    let script = format!("lock sh -c '{work}'; echo \"exit $?\"");
    let Some(mut session) = Session::start(&cluster, "1h", &script) else { return };
    session.press("yes\n");
    session.shows("read: yes").await;
    session.reaches("child", "S").await;
    session.reaches("apart", "S").await;

    expect(&cluster, "kv delete --prefix job/", 0);
    session.shows("exit 4").await;
    session.reaches("child", "XZ").await;
    session.reaches("apart", "XZ").await;
    session.press("again\n");
    session.shows("shell: again").await;
}

#[tokio::test]
#[ignore = "ci: needs `script` of util-linux"]
async fn a_command_stops_and_continues_with_its_holder_also_in_a_pipeline() {
    let cluster = Cluster::start(1).await;
    for pipe in ["", "| cat"] {
        let work = "echo $$ >work; echo started; until [ -e go ]; do sleep 0.1; done; read -r line; \
                    echo \"read: $line\"; rm go";
        let script =
            format!("lock sh -c '{work}' {pipe}\necho paused; read -r _; fg; echo \"exit $?\"");
        let Some(mut session) = Session::start(&cluster, "1h", &script) else { return };
        session.shows("started").await;
        session.press("\x1a");
        session.shows("paused").await;
        session.reaches("work", "TD").await;

        fs::write(cluster.path("go"), "").unwrap();
        session.press("\nyes\n");
        session.shows("read: yes").await;
        session.shows("exit 0").await;
    }
}

#[tokio::test]
#[ignore = "ci: needs `script` of util-linux"]
async fn a_stopped_command_does_not_continue_after_its_lease() {
    let cluster = Cluster::start(1).await;
    let work =
        "trap \"touch continued\" CONT; echo $$ >work; echo started; while :; do sleep 0.1; done";
    let script =
        format!("lock sh -c '{work}' </dev/null\necho paused; read -r _; fg; echo \"exit $?\"");
    let Some(mut session) = Session::start(&cluster, "4s", &script) else { return };
    session.shows("started").await;
    session.press("\x1a");
    session.shows("paused").await;
    expect(&cluster, "kv lock job -- true", 0);

    session.press("\n");
    session.shows("exit 4").await;
    session.reaches("work", "XZ").await;
    assert!(!cluster.path("continued").exists());
}

#[tokio::test]
#[ignore = "ci: needs `script` of util-linux"]
async fn ctrl_c_ends_the_children_and_the_script_around_the_holder() {
    let cluster = Cluster::start(1).await;
    // A command that has read the terminal gets Ctrl-C in place of its holder.
    for first_step in ["true", "read -r _"] {
        let work = format!("{first_step}; sleep 600 & echo $! >child; echo started; wait");
        fs::write(cluster.path("work"), work).unwrap();
        let script = "trap : INT; sh -c 'lock sh work; echo next'\necho \"exit $?\"";
        let Some(mut session) = Session::start(&cluster, "1h", script) else { return };
        session.press("\n");
        session.shows("started").await;
        session.press("\x03");
        session.shows("exit 130").await;
        session.reaches("child", "XZ").await;
        expect(&cluster, "kv lock job -- true", 0);
    }
}

#[tokio::test]
#[ignore = "ci: needs `script` of util-linux"]
async fn a_pager_gets_the_terminal_after_the_command_has_read_it() {
    let cluster = Cluster::start(1).await;
    let work = "read -r line; echo $line; until [ -e read ]; do sleep 0.1; done";
    let pager = r#"read -r first; read -r second </dev/tty; touch read; echo "$first and $second""#;
    let script = format!("lock sh -c '{work}' | sh -c '{pager}'; echo \"exit $?\"");
    let Some(mut session) = Session::start(&cluster, "1h", &script) else { return };
    session.press("one\ntwo\n");
    session.shows("one and two").await;
    session.shows("exit 0").await;
}
