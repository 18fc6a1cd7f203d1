//! The README and the guides, tried as a reader would try them, so that no example in them rots.
//!
//! Every `sh` and `console` block is run, page by page. The output must match a `console` block
//! except for numbers; `…` matches any lines other than errors. A `python` block whose first line
//! is a comment with a file name is saved under that name. Another one is run if it has an address
//! on 127.0.0.1. Rust blocks are excerpts of compiled examples.
//!
//! A page that runs `synod up` without `--dir` has its own working directory, and its cluster is
//! stopped afterwards. The other pages share one directory, and find a cluster with `kv` running.
//! Default ports such as `127.0.0.1:7301` stand for those of the cluster that an earlier block has
//! started. A block that needs a missing [client](clients) is reported as skipped.
//!
//! An HTML comment above a block skips it: `<!-- not run: needs root -->`. A block that calls
//! programs outside [`CALLS`] and [`CLIENTS`], or other hosts, must have such a comment and is never
//! run. Its commands are still parsed, as are those in tables and prose, up to the first placeholder
//! (`FILE`, `N`).

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use self::clients::{Addresses, CLIENTS};
use crate::cluster::{Ran, run};

mod clients;

const FOLDERS: [&str; 5] = ["docs", "docs/use", "docs/operate", "docs/learn", "docs/reference"];
/// The programs that examples may call. None reaches beyond the test directory and its cluster.
const CALLS: [&str; 15] = [
    "synod", "awk", "cat", "echo", "export", "grep", "jobs", "kill", "printf", "rm", "set",
    "sleep", "true", "wait", "wc",
];
/// The source files of the Rust code on the pages.
const SOURCES: &[&str] = &[
    "sdk/examples/tickets.rs",
    // The SDK includes this page as a doctest.
    "docs/use/rust-service.md",
    "sdk/src/client.rs",
    "sdk/src/client/cache.rs",
    "sdk/src/client/fs.rs",
    "sdk/src/client/jobs.rs",
    "sdk/src/client/kv.rs",
    "sdk/src/client/store.rs",
    "sdk/src/coordinate/elect.rs",
    "sdk/src/coordinate/gossip.rs",
    "sdk/src/coordinate/multicast.rs",
    "sdk/src/local.rs",
    "sdk/src/protocol.rs",
    "sdk/src/sim.rs",
    "examples/queue/src/message.rs",
    "examples/queue/src/state.rs",
    "examples/queue/src/duties.rs",
    "examples/queue/tests/queue/main.rs",
    "drivers/runtime/tests/duties.rs",
    "services/queue/server/src/lib.rs",
    "apps/host/src/table.rs",
    "platform/service/tests/guide/inbox.rs",
    "services/redis/cli/src/declaration.rs",
    "services/redis/server/src/service.rs",
    "services/queue/cli/src/kit.rs",
];

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn pages() -> Vec<String> {
    let of = |folder: &str| {
        let entries = fs::read_dir(root().join(folder)).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.map(|name| format!("{folder}/{name}")).collect::<Vec<_>>()
    };
    let others = ["README.md", "platform/service/README.md"].map(String::from);
    let pages: BTreeSet<_> = FOLDERS.into_iter().flat_map(of).chain(others).collect();
    pages.into_iter().filter(|page| page.ends_with(".md")).collect()
}

/// The text of a fenced code block or of an inline code span.
struct Example {
    place: String,
    language: String,
    text: String,
    excuse: Option<String>,
}

impl Example {
    /// The name under which a reader saves this Python program.
    fn file_name(&self) -> Option<&str> {
        let name = self.text.lines().next()?.strip_prefix("# ")?;
        let is_name = name.ends_with(".py") && !name.contains([' ', '/']);
        (self.language == "python" && is_name).then_some(name)
    }

    fn is_run(&self) -> bool {
        let is_runnable = match &*self.language {
            "sh" | "console" => true,
            "python" => self.file_name().is_some() || self.text.contains("127.0.0.1:"),
            _ => false,
        };
        is_runnable && self.excuse.is_none()
    }

    fn starts_default_cluster(&self) -> bool {
        let starts = |line: &str| {
            line.trim_start_matches("$ ").starts_with("synod up") && !line.contains("--dir")
        };
        self.is_run() && self.text.lines().any(starts)
    }

    /// The commands of a `console` block, each with the output that is shown below it.
    fn steps(&self) -> Vec<(String, String)> {
        let text = format!("\n{}\n", self.text);
        let steps = text.split("\n$ ").skip(1);
        let steps = steps.map(|step| step.split_once('\n').unwrap_or((step, "")));
        steps.map(|(command, shown)| (command.into(), shown.into())).collect()
    }

    /// The script of an `sh` or `console` block. A record separator follows each step's output.
    fn script(&self) -> String {
        if self.language != "console" {
            return format!("set -e\n{}", self.text);
        }
        self.steps().iter().map(|(command, _)| format!("{command}\nprintf '\\036'\n")).collect()
    }

    /// The outside clients that this example calls.
    fn clients(&self) -> Vec<&'static str> {
        if self.language == "python" {
            return vec!["python3"];
        }
        let programs = programs(&self.script());
        CLIENTS.into_iter().filter(|client| programs.contains(*client)).collect()
    }
}

fn examples(page: &str) -> Vec<Example> {
    let text = fs::read_to_string(root().join(page)).unwrap();
    let (mut found, mut excuse, mut prose) = (Vec::new(), None, String::new());
    let mut lines = text.lines().zip(1..);
    while let Some((line, number)) = lines.next() {
        let place = format!("{page}:{number}");
        if let Some(language) = line.strip_prefix("```") {
            let block = lines.by_ref().map(|(line, _)| line).take_while(|line| *line != "```");
            let text = block.map(|line| format!("{line}\n")).collect();
            found.push(Example { place, language: language.into(), text, excuse: excuse.take() });
        } else if let Some(why) = line.strip_prefix("<!-- not run: ") {
            excuse = Some(why.trim_end_matches(" -->").into());
        } else if line.is_empty() || line.starts_with('|') {
            // The end of a paragraph, or a row of a table.
            prose += line;
            let spans = prose.split('`').skip(1).step_by(2).map(str::to_owned);
            found.extend(spans.map(|text| Example {
                place: place.clone(),
                language: "text".into(),
                text,
                excuse: None,
            }));
            prose.clear();
        } else {
            prose += line;
            prose += " ";
        }
    }
    found
}

/// A reader's environment: a directory with the repository's examples, and `synod` on the path.
pub(crate) struct Terminal(tempfile::TempDir);

impl Terminal {
    pub(crate) fn new() -> Self {
        let terminal = tempfile::tempdir().unwrap();
        symlink(root().join("examples").canonicalize().unwrap(), terminal.path().join("examples"))
            .unwrap();
        // Readers have the usual ports for themselves, tests share a machine; and it may keep a cluster waiting.
        let program = env!("CARGO_BIN_EXE_synod");
        let synod = format!(
            r#"#!/bin/sh
            case "$1 $*" in "up "*--port*) ;; "up "*) shift; set -- up --port 0 "$@" ;; esac
            case "$*" in
                *--help*|*--timeout-ms*) ;;
                "kv "*|"store "*|"tasks "*|"backup "*|"restore "*)
                    first=$1; shift; set -- "$first" --timeout-ms 60000 "$@" ;;
            esac
            exec {program} "$@""#
        );
        let path = terminal.path().join("synod");
        fs::write(&path, synod).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        Self(terminal)
    }

    /// Runs a script. Its background jobs are killed when it exits.
    pub(crate) fn bash(&self, script: &str) -> Ran {
        run(&mut self.command(script))
    }

    fn command(&self, script: &str) -> Command {
        let dir = self.0.path();
        let inherited = std::env::var_os("PATH").unwrap();
        let path = [dir.to_owned()].into_iter().chain(clients::directories());
        let path = std::env::join_paths(path.chain(std::env::split_paths(&inherited))).unwrap();

        let script =
            format!("exec 2>&1; trap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n{script}");
        let mut command = Command::new("timeout");
        command.args(["120", "bash", "-c", &script]).current_dir(dir).stdin(Stdio::null());
        command.env("PATH", path).env("XDG_RUNTIME_DIR", dir);
        command.env("XDG_STATE_HOME", dir.join("state"));
        command.env_remove("SYNOD_CLUSTER").env_remove("SYNOD_LOG");
        command
    }

    /// The first client that an example needs and this machine lacks.
    fn missing_client(&self, example: &Example) -> Option<&'static str> {
        let lacks = |probe: String| self.bash(&probe).code != Some(0);
        if example.language == "python" {
            return lacks(clients::probe_of_python(&example.text)).then_some("a Python module");
        }
        example.clients().into_iter().find(|client| lacks(clients::probe_of(client)))
    }

    /// Runs an example and describes its failure, if any.
    fn fault(&self, example: &Example) -> Option<String> {
        let mut addresses = Addresses::of(self.0.path());
        let script = if example.language == "python" {
            let name = example.file_name().unwrap_or("example.py");
            fs::write(self.0.path().join(name), addresses.translate(&example.text)).unwrap();
            if example.file_name().is_some() {
                return None;
            }
            format!("python3 {name}")
        } else {
            addresses.translate(&example.script())
        };
        if let Some(word) = unknown_program(&script) {
            return Some(format!("{word:?} is nothing to call here: excuse the example"));
        }

        let ran = if example.clients().is_empty() {
            self.bash(&script)
        } else {
            let script = format!("{}\n{script}", clients::PRELUDE);
            run(self.command(&script).envs(addresses.environment()))
        };
        if example.language != "console" {
            let last = ran.out.lines().rev().take(5).collect::<Vec<_>>();
            let last = last.into_iter().rev().collect::<Vec<_>>().join("\n");
            return (ran.code != Some(0)).then(|| format!("exit code {:?}\n{last}", ran.code));
        }

        let differs = |((command, shown), printed): (&(String, String), &str)| {
            let (shown, printed_shapes) = (shapes(shown), shapes(printed));
            let is_surprise = |line: &String| line.starts_with("error:") && !shown.contains(line);
            let is_so = match shown.contains("…") {
                true if printed_shapes.iter().any(is_surprise) => false,
                true => shown.iter().all(|line| line == "…" || printed_shapes.contains(line)),
                false => shown == printed_shapes,
            };
            (!is_so).then(|| format!("{command}\n{printed}"))
        };
        example.steps().iter().zip(ran.out.split('\x1e')).find_map(differs)
    }

    /// Runs the examples of one page, and describes their failures.
    fn faults(&self, page: &[Example]) -> Vec<String> {
        let mut faults = Vec::new();
        for example in page.iter().filter(|example| example.is_run()) {
            let place = &example.place;
            if let Some(client) = self.missing_client(example) {
                synod_skip::skipped(&format!("{place} needs {client}"));
                // On a page with its own cluster, each block builds on the earlier ones.
                if page.iter().any(Example::starts_default_cluster) {
                    break;
                }
                continue;
            }
            faults.extend(self.fault(example).map(|what| format!("{place}: {what}")));
        }
        faults
    }
}

/// The programs that a script calls.
fn programs(script: &str) -> BTreeSet<String> {
    let mut is_text = false;
    let lines = script.lines().filter(|line| {
        let was_text = is_text;
        is_text = if is_text { *line != "END" } else { line.contains("<<'END'") };
        !was_text
    });
    let lines: Vec<_> = lines.map(|line| line.split(" #").next().unwrap_or_default()).collect();
    let mut code = lines.join("\n").replace("\\\n", " ");

    // Separators within single quotes, as in URLs and JSON, start no command. Quotes that do not
    // pair up stay, because they would hide the rest of the script.
    if code.matches('\'').count() % 2 == 0 {
        code = code.split('\'').step_by(2).collect();
    }
    let is_program = |word: &&str| !word.contains('=') && !["until", "do", "done"].contains(word);
    let calls = code.split(['\n', '|', ';', '&', '(']);
    calls.filter_map(|call| call.split_whitespace().find(is_program)).map(str::to_owned).collect()
}

/// A program in a script that is none of [`CALLS`] and [`CLIENTS`], or the address of another host.
fn unknown_program(script: &str) -> Option<String> {
    let is_known = |program: &str| CALLS.contains(&program) || CLIENTS.contains(&program);
    let is_host = |word: &&str| word.split('.').count() == 4 && !word.contains("127.0.0.1:");
    let mut hosts =
        script.split([' ', ',', '=', '\n', '"']).filter(|word| word.contains(':')).filter(is_host);
    let unknown = programs(script).into_iter().find(|program| !is_known(program));
    unknown.or_else(|| hosts.next().map(str::to_owned))
}

/// Lines without what differs from run to run: their order, their numbers, the widths of columns. A number that
/// stands alone is an answer, and stays.
pub(crate) fn shapes(text: &str) -> BTreeSet<String> {
    let without_numbers = |word: &str| {
        if word.len() == 16 && word.chars().all(|letter| letter.is_ascii_hexdigit()) {
            return "#".to_owned();
        }
        let letters = word.chars().map(|letter| if letter.is_ascii_digit() { '#' } else { letter });
        let mut letters: Vec<char> = letters.collect();
        letters.dedup_by(|next, last| (*next, *last) == ('#', '#'));
        letters.into_iter().collect()
    };
    let shape = |line: &str| match line.parse::<u64>() {
        Ok(_) => line.to_owned(),
        Err(_) => line.split_whitespace().map(without_numbers).collect::<Vec<_>>().join(" "),
    };
    text.lines().map(shape).filter(|line| !line.is_empty()).collect()
}

/// The commands of `synod` in a text, each as far as the program can be asked about it.
fn commands(text: &str) -> impl Iterator<Item = String> {
    text.lines().filter_map(|line| {
        let words = line.trim_start_matches("$ ").strip_prefix("synod ")?;
        let stands_for_another = |word: &str| {
            let letters = || word.chars().filter(|letter| letter.is_alphabetic());
            word.contains(['…', '|', '<', '>'])
                || word.starts_with('[')
                || letters().count() > 0 && letters().all(char::is_uppercase)
        };
        let is_end = |word: &&str| {
            matches!(*word, "&" | "&&" | "||" | "\\" | "--" | "--exec")
                || word.starts_with('#')
                // Arguments after a guest program belong to the guest, including `--help`.
                || word.ends_with(".wasm")
                || stands_for_another(word)
        };
        let mut known: Vec<_> = words.split_whitespace().take_while(|word| !is_end(word)).collect();
        if known.len() < words.split_whitespace().count() {
            // An option whose value is not there.
            known.pop_if(|word| word.starts_with("--"));
        }
        let known = known.join(" ");
        // A command that was cut inside a quoted string cannot be checked.
        (known.matches(['\'', '"']).count() % 2 == 0).then_some(known)
    })
}

/// The files of the page on your own certificates, on three addresses of this machine.
#[test]
#[ignore = "ci: needs more loopback addresses than 127.0.0.1"]
fn the_files_for_three_machines_make_a_cluster() {
    let page = examples("docs/operate/security.md");
    let file = &page.iter().find(|example| example.language == "toml").unwrap().text;
    let (terminal, process) = (Terminal::new(), std::process::id());
    let network = format!("127.{}.{}.", 1 + process % 250, 1 + process / 250 % 250);
    for id in 1..=3 {
        let file = file.replacen("id = 1", &format!("id = {id}"), 1).replace("10.77.0.", &network);
        let file = file.replace("/var/lib/synod", &format!("data{id}"));
        fs::write(terminal.0.path().join(format!("node{id}.toml")), file).unwrap();
    }

    // The files are in one folder, so the nodes share a certificate.
    let ran = terminal.bash(&format!(
        "synod certs init --dir . && synod certs client root --dir . || exit
        synod certs node node {network}1 {network}2 {network}3 --dir . || exit
        for id in 1 2 3; do synod node --config node$id.toml 2>log$id & done
        synod node --config node1.toml --found || exit
        export SYNOD_CLUSTER={network}1:7101 SYNOD_CA=ca.pem SYNOD_CERT=root.pem
        until synod status >status 2>&1; do sleep 0.1; done
        synod kv put greeting hello && synod kv get greeting"
    ));
    assert_eq!((ran.code, ran.out.lines().last()), (Some(0), Some("hello")), "{}", ran.out);
}

#[test]
#[ignore = "ci: starts real processes"]
fn every_example_of_the_manual_works() {
    let shared = Terminal::new();
    assert_eq!(shared.bash("synod up --detach").code, Some(0));
    let (mut faults, mut all) = (Vec::new(), Vec::new());
    for page in pages().iter().map(|page| examples(page)) {
        if page.iter().any(Example::starts_default_cluster) {
            let own = Terminal::new();
            faults.extend(own.faults(&page));
            assert_eq!(own.bash("synod down").code, Some(0));
        } else {
            faults.extend(shared.faults(&page));
        }
        all.extend(page);
    }

    // Examples in the documentation of a crate are compiled, too.
    let bare = |line: &str| line.trim_start_matches("//!").trim().to_owned();
    let flat = |text: &str| text.lines().map(bare).collect::<Vec<_>>().join("\n");
    let source = |path: &&str| flat(&fs::read_to_string(root().join(path)).unwrap());
    let sources: Vec<_> = SOURCES.iter().map(source).collect();
    let (mut read, mut excused) = (BTreeSet::new(), Vec::new());
    for example in all.iter().filter(|example| !example.is_run()) {
        let is_compiled = || sources.iter().any(|source| source.contains(&flat(&example.text)));
        if let Some(why) = &example.excuse {
            excused.push(format!("{}: {why}", example.place));
        } else if example.language == "rust" && !is_compiled() {
            faults.push(format!("{}: it is in none of {SOURCES:?}", example.place));
        }
        read.extend(commands(&example.text).map(|command| (command, &example.place)));
    }
    let ask = |(command, place): &(String, &String)| {
        format!("synod {command} --help >/dev/null || echo {place}: synod {command}\n")
    };
    faults.push(shared.bash(&read.iter().map(ask).collect::<String>()).out);
    assert_eq!(shared.bash("synod down").code, Some(0));

    let blocks = all.iter().filter(|example| example.language != "text").count();
    println!("{blocks} blocks, {} not run:\n{}", excused.len(), excused.join("\n"));
    synod_skip::skipped(&format!("{} of {blocks} blocks are parsed, not run", excused.len()));
    let faults = faults.join("\n");
    assert!(faults.trim().is_empty(), "{faults}");
}
