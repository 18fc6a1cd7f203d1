//! Jobs on Spark. `SYNOD_TEST_PYTHON` names a Python that has pyspark; the default is `python3`.
//! `SYNOD_TEST_SPARK_PYTHON` names another one that runs the driver and the executors.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use synod_io::process::{BlockingGroup, Signal, signal};

use super::Site;
use crate::cluster::{Ran, run, synod, three_ports, until};
use crate::secure::Secure;

/// A standalone master with two workers of one core each.
struct Spark {
    master: String,
    environment: Vec<(&'static str, PathBuf)>,
    _processes: Vec<BlockingGroup>,
}

impl Spark {
    /// `None` if pyspark is not installed.
    async fn start(site: &Site) -> Option<Self> {
        let python = std::env::var_os("SYNOD_TEST_PYTHON").unwrap_or("python3".into());
        let find = "import importlib.util as u; print(u.find_spec('pyspark').submodule_search_locations[0])";
        let found = Command::new(&python).args(["-c", find]).output().ok()?;
        let home = PathBuf::from(found.status.success().then(|| Ran::of(found))?.out.trim());
        let defaults = "spark.executor.memory 512m\nspark.ui.enabled false\nspark.scheduler.minRegisteredResourcesRatio 1\n";
        site.write("spark-defaults.conf", defaults);
        let environment = vec![
            ("SPARK_HOME", home.clone()),
            ("SPARK_CONF_DIR", site.path("")),
            ("SPARK_LOCAL_DIRS", site.path("spark-local")),
            ("SPARK_LOCAL_IP", "127.0.0.1".into()),
            (
                "PYSPARK_PYTHON",
                std::env::var_os("SYNOD_TEST_SPARK_PYTHON").unwrap_or(python).into(),
            ),
            // Short-lived JVMs use less processor time without the optimising compiler.
            ("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC".into()),
        ];
        let start = |name: &str, class: &str, arguments: &str| {
            let mut command = Command::new(home.join("bin/spark-class"));
            command.arg(format!("org.apache.spark.deploy.{class}")).args(arguments.split(' '));
            let log = File::create(site.path(&format!("{name}.log"))).unwrap();
            command
                .current_dir(site.path(""))
                .envs(environment.clone())
                .stdout(Stdio::null())
                .stderr(log);
            BlockingGroup::spawn(&mut command).unwrap()
        };
        let port = three_ports();
        let (address, common) = (format!("127.0.0.1:{port}"), "--host 127.0.0.1 --webui-port 0");
        let master = format!("spark://{address}");
        let mut processes =
            vec![start("master", "master.Master", &format!("{common} --port {port}"))];
        until("Spark's master listens", async || TcpStream::connect(&address).ok()).await;
        processes.extend(["one", "two"].map(|name| {
            start(
                name,
                "worker.Worker",
                &format!("{common} --cores 1 --memory 512m --work-dir {name} {master}"),
            )
        }));
        Some(Self { master, environment, _processes: processes })
    }
}

fn files_of(folder: &Path) -> BTreeMap<std::ffi::OsString, Vec<u8>> {
    let entries = fs::read_dir(folder).unwrap().map(Result::unwrap);
    entries.map(|entry| (entry.file_name(), fs::read(entry.path()).unwrap())).collect()
}

/// Writes the input and programs of the three jobs.
fn write_jobs(site: &Site) {
    // A shorter run of NUL bytes would make the file binary.
    let line = |number: usize| {
        [format!("k{} {number} ", number % 7).as_bytes(), b"\xfc\0\0\0\0\r\n"].concat()
    };
    fs::write(site.path("odd"), (0..3_000).flat_map(line).collect::<Vec<_>>()).unwrap();
    // The first attempt of one map fails after it has counted. Except in the local job, which runs
    // beside its input, each attempt must have a new folder.
    let fails = site.path("fails");
    site.program(
        "map",
        &format!(
            "[ -e odd ] || mkdir mine || exit 9\necho reporter:counter:test,maps,1 >&2\nLC_ALL=C sed 's/ /\\t/'\n! rmdir {} 2>/dev/null",
            fails.display()
        ),
    );
    let rows = (0..3_000).map(|number| format!("\"c\n{}\",{number}.25\n", number % 11));
    site.write("sales.csv", &("city,amount\n".to_owned() + &rows.collect::<String>()));
    // The result is larger than what Spark's driver fetches at once.
    let lines = (0..34).map(|number| format!("{} {}\n", number * 13 % 34, "x".repeat(1 << 20)));
    site.write("long", &lines.collect::<String>());
}

#[tokio::test]
#[ignore = "long: takes minutes in Spark"]
async fn three_jobs_give_the_same_files_and_counters_wherever_they_run() {
    let site = Site::new();
    let spark = Spark::start(&site).await;
    let environment = spark.as_ref().map(|spark| spark.environment.clone()).unwrap_or_default();
    write_jobs(&site);
    let mut secure = Secure::start(1, r#""kv", "fs", "jobs""#).await;
    secure.0.kill(1);
    fs::write(secure.0.path("node1/jobs.toml"), super::cluster::SHARING).unwrap();
    secure.0.run(1);
    let command = |words: &str| {
        let mut synod = synod(&site.path(""));
        synod.env("SYNOD_JOBS", site.path("jobs"));
        synod.env("SYNOD_CLUSTER", secure.0.path("cluster.toml"));
        run(synod.envs(environment.clone()).args(words.split(' ')))
    };
    until("the input is stored", async || {
        (command("fs put --force sales.csv /sales.csv").code == Some(0)).then_some(())
    })
    .await;
    let jobs = [
        "run --map ./map --combine uniq --reduce cat -i odd --split 12K -o OUT",
        "sum --by city --value amount synod:///sales.csv --split 16K -o synod:///OUT",
        "sort long --split 12M -o OUT",
    ];
    for (number, job) in jobs.into_iter().enumerate() {
        let places =
            ["local", "cluster"].into_iter().chain(spark.iter().map(|spark| spark.master.as_str()));
        let results = places.enumerate().map(|(place_number, place)| {
            let out = format!("out-{number}-{place_number}");
            fs::create_dir_all(site.path("fails")).unwrap();
            let ran = command(&format!(
                "job {} --reduces 2 --json --run-on {place}",
                job.replace("OUT", &out)
            ));
            assert_eq!(ran.code, Some(0), "{job} on {place}: {ran:?}");
            if job.contains("synod:///OUT") {
                assert_eq!(command(&format!("fs get -r /{out} {out}")).code, Some(0));
            }
            let status: Value = serde_json::from_str(&ran.out).unwrap();
            assert_eq!(site.path("fails").exists(), number > 0, "a map has failed once");
            (
                files_of(&site.path(&out)),
                status["counters"].clone(),
                status["maps"]["tasks"].clone(),
            )
        });
        let results: Vec<_> = results.collect();
        let (files, counters, maps) = &results[0];
        assert!(files.len() == 2 && maps.as_u64() > Some(2), "{job}");
        assert!(number > 0 || counters.as_object().unwrap().values().any(|count| count == maps));
        assert!(results.iter().all(|result| *result == results[0]), "{job}");
    }
    let Some(spark) = spark else {
        return synod_skip::skipped("pyspark is not installed, so the jobs did not run on Spark");
    };
    assert!(!command("fs ls /").out.contains(".job-"));
    for worker in ["one", "two"] {
        assert_eq!(
            fs::read_dir(site.path(worker)).unwrap().count(),
            jobs.len(),
            "both workers took part"
        );
    }

    site.program("bad", "echo no luck >&2; exit 3");
    let failed = command(&format!(
        "job run --map ./bad -i odd -o out --max-attempts 2 --run-on {}",
        spark.master
    ));
    assert!(
        failed.code == Some(3) && failed.err.contains("exit code 3; it printed:\nno luck"),
        "{failed:?}"
    );
    assert!(command("job logs").out.contains("no luck") && !site.path("out").exists());
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_missing_unreachable_failing_or_interrupted_spark_is_reported() {
    let site = Site::new();
    site.write("in", "a\n");
    let master = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("spark://{}", master.local_addr().unwrap());
    let count = || {
        let mut synod = synod(&site.path(""));
        synod.env("SYNOD_JOBS", site.path("jobs")).env("SPARK_HOME", site.path("")).env("PATH", "");
        synod.args(["job", "count", "in", "-o", "out", "--run-on", &url]);
        synod
    };
    let expect = |ran: Ran, code: i32, text: &str| {
        assert!(ran.code == Some(code) && ran.err.contains(text), "{ran:?}");
        assert!(!site.path("out").exists());
    };
    expect(run(&mut count()), 2, "there is no spark-submit");

    fs::create_dir(site.path("bin")).unwrap();
    site.program("bin/spark-submit", "echo JAVA_HOME is not set >&2; exit 1");
    expect(run(&mut count()), 3, "spark-submit ended early. It printed:\nJAVA_HOME is not set");

    site.program("bin/spark-submit", "exec /bin/sleep 60");
    let job = count().stderr(Stdio::piped()).spawn().unwrap();
    site.until("the job runs", |status| {
        (status["id"] == "2" && status["maps"]["tasks"] == 1).then_some(())
    });
    signal(job.id(), Signal::INT).unwrap();
    expect(Ran::of(job.wait_with_output().unwrap()), 3, "job 2 was cancelled");

    drop(master);
    expect(run(&mut count()), 5, "cannot reach Spark's master");
}
