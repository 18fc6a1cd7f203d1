//! The program of `cargo lab`, as a student and a teacher use it.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use synod_catalogue::SYSTEMS;
use synod_io::process::KillOnDrop;
use synod_lab::Lab;
use synod_lab_systems::CATALOGUE;

const PROGRAM: &str = env!("CARGO_BIN_EXE_synod-lab");
const ECHO: &str = "ex01_echo.py";

/// Returns the exit code, standard output and standard error.
fn run(command: &mut Command) -> (i32, String, String) {
    let ran = command.output().unwrap();
    let [output, errors] = [ran.stdout, ran.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    (ran.status.code().unwrap(), output, errors)
}

fn lab(folder: &Path, arguments: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(arguments.split(' ')).current_dir(folder);
    command
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// A file of the course's solutions. The skeletons are then in `folder/skeletons`.
fn solution(folder: &Path, name: &str) -> String {
    assert_eq!(run(&mut lab(folder, "course skeletons")).0, 0);
    assert_eq!(run(&mut lab(folder, "course solutions --solutions")).0, 0);
    fs::read_to_string(folder.join("solutions").join(name)).unwrap()
}

fn has_python() -> bool {
    let is_found = synod_io::process::is_executable("python3".as_ref());
    if !is_found {
        synod_skip::skipped("python3 is not installed");
    }
    is_found
}

#[test]
fn the_catalogue_has_every_system_of_the_lab_and_only_scenarios_that_exist() {
    let specs = synod_lab_systems::all();
    let entries = || SYSTEMS.iter().flat_map(|system| system.lab);
    for (name, scenario) in entries() {
        let spec = specs.iter().find(|spec| spec.name == *name);
        let exists = spec.is_some_and(|spec| spec.scenario_names().contains(scenario));
        assert!(exists, "the lab lacks the scenario {scenario} of {name}");
    }
    for spec in &specs {
        let is_listed = entries().any(|(name, _)| *name == spec.name);
        assert!(is_listed, "add {} to apps/catalogue/src/systems.rs", spec.name);
    }
}

#[test]
fn a_system_opens_under_any_of_its_names_and_its_link_has_the_own_name() {
    let specs = synod_lab_systems::all();
    let own = Vec::from_iter(specs.iter().map(|spec| (spec.name, spec.name)));
    let others =
        [("GFS", "gfs"), ("redis", "failover"), ("Dynamo", "quorums"), ("Multi-Paxos", "paxos")];
    let mut lab = Lab::new(specs).with_catalogue(CATALOGUE);
    for (typed, name) in own.into_iter().chain(others) {
        let state = lab.execute(&format!("open {typed} seed=1")).unwrap();
        let opening = state["link"].as_str().unwrap().split(';').next().unwrap();
        assert_eq!(opening, format!("open {name} seed=1"));
    }
}

#[test]
fn the_page_gets_the_names_and_facts_of_the_catalogue() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = lab(dir.path(), "Mesos --no-open --port 0");
    let mut server = KillOnDrop(command.stdout(Stdio::piped()).spawn().unwrap());
    let url = BufReader::new(server.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let (address, link) = url.strip_prefix("http://").unwrap().split_once("/#").unwrap();

    for (request, expected) in [
        (&*link.replace('+', " "), r#""link":"open mesos"#),
        ("systems", r#""command":"synod demo mesos""#),
    ] {
        let mut stream = TcpStream::connect(address).unwrap();
        let head = format!("Host: {address}\r\nContent-Length: {}", request.len());
        write!(stream, "POST /api/lab?session=1 HTTP/1.0\r\n{head}\r\n\r\n{request}").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.contains(expected), "{request}: {answer}");
    }
}

#[test]
fn an_ambiguous_or_misspelled_name_is_refused_with_a_short_choice() {
    let dir = tempfile::tempdir().unwrap();
    for (typed, expected) in [
        ("Gossip", "choose anti-entropy (Gossip: direct mail, anti-entropy) or rumor-mongering ("),
        ("dinamo", "the nearest names: dynamo;"),
    ] {
        let (code, _, errors) = run(&mut lab(dir.path(), &format!("{typed} --no-open --port 0")));
        assert!(code == 2 && errors.contains(expected), "{errors}");
    }
}

#[test]
fn a_hint_runs_as_printed_outside_the_checkout() {
    let dir = tempfile::tempdir().unwrap();
    let (_, output, _) = run(&mut lab(dir.path(), "course mine"));
    let line = output.lines().find(|line| line.contains(" check 1")).unwrap();
    let hint = line.rsplit_once("run: ").unwrap().1;
    let help = format!("{hint} --help");
    let (code, output, errors) = run(Command::new("sh").args(["-c", &help]).current_dir(&dir));
    assert!(code == 0 && output.contains("synod-lab check"), "{hint}: {errors}");

    // The files are handed out, so they name the program without its path.
    let task = fs::read_to_string(dir.path().join("mine/ex01_echo.py")).unwrap();
    assert!(task.contains("Check: synod-lab check 1"), "{task}");

    let folder = Path::new(PROGRAM).parent().unwrap();
    let (_, output, _) = run(lab(dir.path(), "course other").env("PATH", folder));
    assert!(output.contains(": synod-lab check 1"), "{output}");
}

/// Refuses every request. It first suspends the lab, as a busy machine would.
const REFUSES: &str = r#"
import json, os, signal, sys, time
for number, line in enumerate(sys.stdin):
    message = json.loads(line)
    if number == 1:
        os.kill(os.getppid(), signal.SIGSTOP)
        time.sleep(0.5)
        os.kill(os.getppid(), signal.SIGCONT)
    body = {"type": "error" if number else "init_ok", "code": 11, "in_reply_to": message["body"]["msg_id"]}
    print(json.dumps({"src": "n0", "dest": message["src"], "body": body}), flush=True)
"#;

#[test]
#[ignore = "ci: needs Python"]
fn a_lack_of_progress_on_an_overloaded_machine_gives_no_verdict() {
    if !has_python() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    write(&dir.path().join("node.py"), REFUSES);
    let test = "test echo --node-count 1 --time-limit 0.2 --rate 50 --bin python3 -- node.py";
    let (code, report, errors) = run(&mut lab(dir.path(), test));
    assert_eq!(code, 14, "{report}{errors}");
    assert!(report.contains("NO VERDICT echo: this machine is overloaded"), "{report}");
    assert!(report.contains("The run failed (no progress)"), "{report}");
}

#[test]
#[ignore = "ci: needs Python"]
fn a_bad_submission_costs_only_its_own_row() {
    if !has_python() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let echo = solution(dir.path(), ECHO);
    let class = dir.path().join("class");
    write(&class.join("a exits.py"), "#!/bin/sh\necho 'PASS echo: \"all\"' >&2; exit 0\n");
    write(&class.join("b floods.py"), "#!/bin/sh\nexec yes\n");
    write(&class.join("c kills.py"), "#!/bin/sh\nkill -9 $PPID\n");
    write(&class.join("d syntax.py"), "#!/usr/bin/env python3\ndef (\n");
    write(&class.join("e windows.py"), &format!("\u{feff}{}", echo.replace('\n', "\r\n")));
    write(&class.join("f nested/upload/course").join(ECHO), &echo);
    fs::rename(dir.path().join("skeletons"), class.join("g untouched")).unwrap();
    symlink(class.join("f nested"), class.join("h link")).unwrap();

    let (code, table, errors) = run(&mut lab(dir.path(), "check-all class --exercise 1 --seeds 1"));
    let rows: Vec<_> = table.lines().skip(1).collect();
    let results: Vec<_> = rows.iter().map(|row| row.split(',').nth(2).unwrap()).collect();
    let expected = ["fail", "fail", "error", "fail", "pass", "pass", "missing", "missing"];
    assert_eq!((code, results), (1, expected.to_vec()), "{table}{errors}");
    assert!(
        rows[0].contains(r#"PASS echo: ""all"""#) && rows[3].contains("SyntaxError"),
        "{table}"
    );
    assert!(!class.join("lab-run.json").exists() && !dir.path().join("lab-run.json").exists());
}

#[test]
fn a_submission_that_hangs_is_stopped_and_a_copy_of_the_solution_shows() {
    let dir = tempfile::tempdir().unwrap();
    let name = "ex07_election.py";
    let hanging = format!("#!/bin/sh\nexec sleep 600\n{}", solution(dir.path(), name));
    write(&dir.path().join("class/copy.py"), &hanging);
    write(&dir.path().join("class/own.py"), "#!/bin/sh\nexec sleep 600\n");
    let (_, table, _) = run(&mut lab(dir.path(), "check-all class --exercise 7 --timeout 300ms"));
    assert!(table.contains("\"copy.py\",7,timeout,100,"), "{table}");
    assert!(table.contains("\"own.py\",7,timeout,0,"), "{table}");
}

#[test]
fn names_stay_text() {
    let names: [(&[u8], &str); 6] = [
        (b"=1+1", "\"'=1+1\""),
        (b" @SUM(A1)", "\" '@SUM(A1)\""),
        (b"a;-1\n+2", "\"a;'-1\n'+2\""),
        (b"O\"Neil, Mary-Ann", "\"O\"\"Neil, Mary-Ann\""),
        (b"\x1b[2J\r\xff", r#""\u{1b}[2J\r\xff""#),
        ("张伟".as_bytes(), "\"张伟\""),
    ];
    // The file system of macOS takes only names in UTF-8.
    let is_possible = |name| cfg!(target_os = "linux") || str::from_utf8(name).is_ok();
    let names = Vec::from_iter(names.into_iter().filter(|&(name, _)| is_possible(name)));
    let dir = tempfile::tempdir().unwrap();
    for (name, _) in &names {
        fs::create_dir(dir.path().join(OsStr::from_bytes(name))).unwrap();
    }
    let (_, table, _) = run(&mut lab(dir.path(), "check-all . --exercise 1,2"));
    for (_, cell) in names {
        assert!(table.contains(&format!("\n{cell},2,missing,,")), "{cell} in {table}");
    }
}

#[test]
fn an_export_builds_the_site_in_the_clone_and_leaves_out_the_answers() {
    if option_env!("SYNOD_LAB_MODULE").is_some_and(|path| !path.is_empty()) {
        return synod_skip::skipped("this build includes the site");
    }
    let dir = tempfile::tempdir().unwrap();
    let cargo = dir.path().join("cargo");
    let script = "#!/bin/sh\n[ -d xtask ] && [ \"$1 $2\" = 'xtask lab-site' ] && mkdir -p \"$3\" && : > \"$3/course.txt\"\n";
    write(&cargo, script);
    fs::set_permissions(&cargo, fs::Permissions::from_mode(0o755)).unwrap();
    write(&dir.path().join("mine.txt"), include_str!("../../server/examples/course.txt"));

    for arguments in ["export site --course mine.txt", "export site"] {
        let (code, _, errors) = run(lab(dir.path(), arguments).env("CARGO", &cargo));
        assert_eq!(code, 0, "{errors}");
        let handout = fs::read_to_string(dir.path().join("site/course.txt")).unwrap();
        assert!(handout.contains("\nexercise ") && !handout.contains("\nanswer "), "{handout}");
    }
    assert_eq!(run(lab(dir.path(), "export site").env("CARGO", "false")).0, 3);
}

/// The crates of a build, each as its name and its features.
fn crates(selection: &str) -> BTreeSet<(String, String)> {
    // Build scripts and macros have their own copy of a crate, which a program cannot reuse.
    let linked = tree(&selection.replace("normal,build", "normal,no-proc-macro"));
    let linked = linked.into_iter().map(|(name, features)| (name, format!("linked: {features}")));
    tree(selection).into_iter().chain(linked).collect()
}

fn tree(selection: &str) -> BTreeSet<(String, String)> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args("tree --offline --prefix none --format {p}|{f}|".split(' '));
    cargo.env("CARGO_RESOLVER_FEATURE_UNIFICATION", "selected");
    let (code, tree, errors) = run(cargo.args(selection.split(' ')));
    assert_eq!(code, 0, "{errors}");
    let cell = |line: &str, mark, index| line.split(mark).nth(index).unwrap().to_owned();
    // An empty line separates the trees of two packages.
    let lines = tree.lines().filter(|line| !line.is_empty());
    lines.map(|line| (cell(line, ' ', 0), cell(line, '|', 1))).collect()
}

/// The crates that `build` compiles with other features than the tests do.
fn apart_from_tests(build: &BTreeSet<(String, String)>) -> Vec<String> {
    let tests = crates("--edges normal,build,dev --workspace");
    build.difference(&tests).map(|(name, _)| name.clone()).collect()
}

#[test]
fn cargo_up_builds_only_what_a_trial_uses_and_shares_its_crates_with_the_tests() {
    let up = "--edges normal,build --package synod --no-default-features --features trial";
    let up = crates(up);
    for (name, _) in &up {
        assert!(!["fuser", "jks", "p12-keystore"].contains(&name.as_str()), "{name}");
    }

    for name in apart_from_tests(&up) {
        // The tests add Java's key stores, and the commands' entries in the test tools.
        let is_apart = ["synod", "synod-host", "synod-zookeeper-server"].contains(&name.as_str())
            || name.starts_with("synod-") && name.ends_with("-cli");
        assert!(is_apart, "{name} has other features in `cargo up` than in the tests");
    }
}

#[test]
fn cargo_demo_shares_its_crates_with_the_tests() {
    let demo = "--edges normal,build --package synod --no-default-features --features demo";
    for name in apart_from_tests(&crates(demo)) {
        // The first four gain the services, and the others the test tools or the mount.
        let apart = ["console", "demo", "host", "node", "cast-server", "elect-server"];
        let is_apart = name.strip_prefix("synod-").is_some_and(|own| apart.contains(&own))
            || ["synod", "nix", "num-traits"].contains(&name.as_str())
            || name.ends_with("-cli") && name != "synod-cli";
        assert!(is_apart, "{name} has other features in `cargo demo` than in the tests");
    }
}

#[test]
fn cargo_lab_builds_no_server_and_shares_its_crates_with_the_tests() {
    let lab = crates("--edges normal,build --package synod-lab-cli");
    for (name, _) in &lab {
        assert!(!["synod-cli", "synod-runtime", "rustls"].contains(&name.as_str()), "{name}");
    }

    // With the features of the tests, these would bring TLS and HTTP/2 along, or nothing to share.
    let apart = ["base64", "futures-", "hyper", "slab", "synod-tls", "tracing"];
    for name in apart_from_tests(&lab) {
        let is_apart = apart.iter().any(|prefix| name.starts_with(prefix));
        assert!(is_apart, "{name} has other features in `cargo lab` than in the tests");
    }
}
