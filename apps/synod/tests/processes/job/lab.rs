//! The seven tests of the first lab of MIT's 6.5840, with programs in place of Go functions.
//! Each runs on this machine and on a cluster.

use std::collections::BTreeSet;
use std::fs;

use super::{SPLIT, SUM, Site};

macro_rules! in_both_places {
    ($($test:ident: $settings:expr),+ $(,)?) => {
        mod locally {
            $(#[test]
            #[ignore = "ci: starts real processes"]
            fn $test() {
                super::$test(&super::Site::with_books());
            })+
        }

        mod on_a_cluster {
            $(#[tokio::test]
            #[ignore = "ci: starts real processes"]
            async fn $test() {
                let settings = format!("slots = 2\n{}", $settings);
                let (_cluster, site) = crate::job::cluster::start_steady(3, &settings).await;
                super::$test(&site);
            })+
        }
    };
}

in_both_places!(
    words_are_counted_as_one_program_would: "",
    an_index_names_the_files_of_each_word: "",
    maps_run_at_the_same_time_in_different_processes: crate::job::cluster::SHARING,
    reduces_run_at_the_same_time_in_different_processes: crate::job::cluster::SHARING,
    no_task_is_done_twice_without_need: crate::job::cluster::SHARING,
    when_the_command_ends_the_output_is_whole: "",
    programs_that_crash_and_stall_change_nothing_of_the_output: "",
);

fn words_are_counted_as_one_program_would(site: &Site) {
    let run = ["run", "--map", SPLIT, "--reduce", SUM, "-i", "book-*.txt", "-o", "out"];
    assert_eq!(site.done(&[&run[..], &["--workers", "3"]].concat()), site.counted());
    let parts = fs::read_dir(site.path("out")).unwrap().count();
    assert_eq!(parts, 3, "a file for each reduce");
    assert!(site.working_folders().is_empty(), "nothing half done is left");
}

fn an_index_names_the_files_of_each_word(site: &Site) {
    site.write("book-0.txt", "only here\n");
    site.program(
        "map",
        r#"tr -s '[:space:]' '\n' | sort -u | sed "/^$/d; s|$|\t${map_input_file##*/}|""#,
    );
    site.program(
        "reduce",
        r#"awk -F '\t' '$1 != k { if (NR > 1) print k, n, f; k = $1; n = 0; f = "" } { n++; f = f " " $2 } END { print k, n, f }'"#,
    );
    let run =
        ["run", "--map", "./map", "--reduce", "./reduce", "--whole-files", "-i", "book-*.txt"];
    let index = site.done(&[&run[..], &["-o", "out", "--workers", "2"]].concat());
    assert!(index.contains(&"only 1  book-0.txt".to_owned()), "{index:?}");
    let others: Vec<_> = (1..8).map(|book| format!("book-{book}.txt")).collect();
    assert!(index.contains(&format!("w0 7  {}", others.join(" "))), "{index:?}");
}

/// Waits until two of its kind have run at the same time; `n` is 2 then, and 1 if it has waited in vain.
const MEET: &str = r#"mkdir -p here; : > here/$$; looks=0
until [ -e met ] || [ -e alone ]; do
  for f in here/*; do [ "$f" != here/$$ ] && kill -0 "${f#here/}" && : > met; done 2>/dev/null
  looks=$((looks + 1)); [ $looks -lt 1200 ] || : > alone
  sleep 0.05
done
n=2; [ -e alone ] && n=1
rm here/$$"#;

fn maps_run_at_the_same_time_in_different_processes(site: &Site) {
    site.shared_program("map", &format!("cat > /dev/null\n{MEET}\nprintf 'ran %s\\t1\\n' $n"));
    let run = ["run", "--map", "./map", "--reduce", SUM, "--whole-files", "--workers", "2"];
    let met = site.done(&[&run[..], &["-i", "book-*.txt", "-o", "out"]].concat());
    assert!(met.iter().any(|line| line.starts_with("ran 2\t")), "{met:?}");
}

fn reduces_run_at_the_same_time_in_different_processes(site: &Site) {
    site.shared_program("reduce", &format!("cat > /dev/null\n{MEET}\necho ran $n"));
    let run = ["run", "--map", SPLIT, "--reduce", "./reduce", "--workers", "2", "--reduces", "4"];
    let met = site.done(&[&run[..], &["-i", "book-*.txt", "-o", "out"]].concat());
    assert_eq!(met.len(), 4);
    assert!(met.iter().filter(|line| *line == "ran 2").count() >= 2, "{met:?}");
}

fn no_task_is_done_twice_without_need(site: &Site) {
    // A task is slow that takes twice as long as any before it: a stall of two seconds does not make one so. Two workers are
    // idle while the last three run.
    site.shared_program(
        "map",
        r#"cat > /dev/null; : > "$(mktemp marker-XXXXXX)"; sleep 2.5; echo a"#,
    );
    site.shared_program("reduce", "cat > /dev/null; ls marker-* | wc -l | tr -d ' '");
    let run = ["run", "--map", "./map", "--reduce", "./reduce", "--whole-files", "--workers", "5"];
    let markers =
        site.done(&[&run[..], &["--reduces", "1", "-i", "book-*.txt", "-o", "out"]].concat());
    assert_eq!(markers, ["8"]);
}

fn when_the_command_ends_the_output_is_whole(site: &Site) {
    site.program("reduce", &format!("[ \"$mapreduce_task_partition\" = 1 ] && sleep 1\n{SUM}"));
    let run = ["run", "--map", SPLIT, "--reduce", "./reduce", "--workers", "3", "--reduces", "3"];
    assert_eq!(site.done(&[&run[..], &["-i", "book-*.txt", "-o", "out"]].concat()), site.counted());
}

fn programs_that_crash_and_stall_change_nothing_of_the_output(site: &Site) {
    // By chance a third fails half-way, and a third takes its time.
    let moody = r#"case $(( $(od -An -N2 -tu2 /dev/urandom) % 3 )) in
0) head -c 1000 | tr ' ' '\n'; exit 1 ;;
1) sleep 0.7 ;;
esac"#;
    site.program("map", &format!("{moody}\n{SPLIT}"));
    site.program("reduce", &format!("{moody}\n{SUM}"));
    let run = ["run", "--map", "./map", "--reduce", "./reduce", "--whole-files", "--workers", "3"];
    let more = ["--reduces", "5", "--max-attempts", "100", "-i", "book-*.txt", "-o", "out"];
    assert_eq!(site.done(&[&run[..], &more].concat()), site.counted());
    let failures = site.status()["failures"].as_array().unwrap().len();
    let tasks: BTreeSet<_> = [failures].into();
    assert!(tasks.iter().all(|failures| *failures < 200), "{failures}");
}
