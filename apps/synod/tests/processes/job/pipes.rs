//! Commands that are pipes of the shell, and the advice that comes with a program's failure.

use super::Site;
use crate::cluster::Ran;

/// Reads all its input, as Python does with a small file, and then fails at the line `oops`.
const CRASH: &str = r#"sort | awk '/oops/ { print "bad line" > "/dev/stderr"; exit 1 } { print }'"#;

fn map(command: &str, flags: &[&str]) -> Ran {
    let site = Site::new();
    site.write("in", "a\noops\nz\n");
    site.program("crash", CRASH);
    let run = ["run", "-i", "in", "--max-attempts", "2", "--allow-empty", "--map", command];
    Ran::of(site.run(&[&run[..], flags].concat()))
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_variable_that_the_shell_cannot_expand_reaches_a_pipe() {
    let command = r#"cat >/dev/null; echo "$(printenv network.host)\t1" | cat"#;
    let ran = map(command, &["--env", "network.host=any"]);
    assert_eq!((ran.code, &*ran.out), (Some(0), "any\t1\n"), "{ran:?}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_crash_in_the_middle_of_a_pipe_fails_the_task() {
    for command in [
        "./crash | cut -f1",
        "true; cat | ./crash | cat",
        "./crash | cat # a comment",
        "sh -c './crash; exit 3' 2>&- | cat",
        "sh -c 'grep absent' | cat",
        "while read -r line; do [ $line = a ] || exit 1; done | cat",
        "sh -c 'cat; echo Broken pipe >&2' | ./crash | cat",
        // The first stage ends as Python does when its reader has crashed.
        "sh -c 'cat >/dev/null; yes; echo Broken pipe >&2; exit 1' | sh -c 'exit 1' | head -n 9",
        "cat | xargs grep x | sort",
        "for round in 1; do ./crash | cat; done 2>&1",
        "case a in a|b) echo \"$(./crash | cat)\";; esac",
        "./crash | grep a || true",
    ] {
        let ran = map(command, &[]);
        assert!(ran.code == Some(3) && ran.err.contains("in the pipe"), "{command}: {ran:?}");
    }
    let ran = map("./crash | cut -f1", &[]);
    assert!(
        ran.err.contains("`./crash` ended with exit code 1") && ran.err.contains("bad line"),
        "{ran:?}"
    );
    assert_eq!(map("./crash | cut -f1", &["--skip-bad-records", "1"]).out, "a\nz\n");

    let site = Site::new();
    site.write("in", "a\n");
    let hadoop = ["hadoop", "jar", "streaming.jar", "-input", "in", "-output", "out", "-mapper"];
    let refusal = site.refused(&[&hadoop[..], &["sh -c 'sort /absent | cat'"]].concat());
    assert!(refusal.contains("`sort /absent` ended with exit code 2"), "{refusal}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn grep_without_a_match_and_a_stage_that_head_cuts_off_are_harmless() {
    for (command, expected) in [
        ("echo note >&2; LC_ALL=C grep absent | cut -f1", ""),
        ("cat > /dev/null; yes | head -n 1", "y\n"),
        ("sh -c 'cat; echo Broken pipe >&2; exit 1' | head -n 1", "a\n"),
        ("sed s/.*/in/ | xargs grep absent | sort", ""),
        ("cat > /dev/null; echo y | xargs yes | head -n 1", "y\n"),
        ("(./crash || true) | cat", "a\n"),
    ] {
        let ran = map(command, &[]);
        assert!(ran.code == Some(0) && ran.out == expected, "{command}: {ran:?}");
        assert!(!ran.err.contains("warning"), "{command}: {ran:?}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_module_that_python_does_not_find_gets_the_advice_to_ship_it() {
    let ran = map("echo \"ModuleNotFoundError: No module named 'mine'\" >&2; exit 1", &[]);
    assert!(ran.err.contains("ship it with -files"), "{ran:?}");
}
