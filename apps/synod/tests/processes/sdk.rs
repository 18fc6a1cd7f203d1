//! The clients of `synod-sdk`, on two clusters with different authorities in one process.

use std::time::Duration;

use synod_sdk::client::cache::Reply;
use synod_sdk::client::jobs::{Code, Items, Spec};
use synod_sdk::client::{cache, fs, jobs, kv, store};
use synod_sdk::local::LocalCluster;
use synod_sdk::{Cluster, ErrorKind, Tls};

fn trust(local: &LocalCluster) -> Tls {
    Tls::trusting(local.dir().join("certs/ca.pem"))
}

fn root(local: &LocalCluster) -> Tls {
    let certs = local.dir().join("certs");
    trust(local).with_certificate(certs.join("root.pem"), certs.join("root.key"))
}

struct Clients {
    kv: kv::Client,
    store: store::Client,
    fs: fs::Client,
    cache: cache::Client,
    jobs: jobs::Client,
}

impl Clients {
    async fn new(local: &LocalCluster) -> Self {
        let cluster: Cluster = local.cluster().with_timeout(Duration::from_secs(120));
        let cluster = cluster.with_tls(root(local)).unwrap();
        Self {
            kv: kv::Client::connect(&cluster).await.unwrap(),
            store: store::Client::new(&cluster),
            fs: fs::Client::new(&cluster),
            cache: cache::Client::new(&cluster),
            jobs: jobs::Client::new(&cluster),
        }
    }

    async fn write(&self, word: &'static str, address: &str) {
        let (mut watcher, _) = self.kv.watch(kv::WatchOptions::key("key")).await.unwrap();
        self.kv.put("key", word).await.unwrap();
        watcher.next().await.unwrap();
        self.store.put("key", word).await.unwrap();
        let file = self.fs.create(&"/in".parse().unwrap(), fs::Layout::default()).await.unwrap();
        file.write(0, word).await.unwrap();

        // Paths with and without a host must both use this client's authority.
        let output = format!("synod://{address}/out").into();
        let mut spec =
            Spec::new(Code::Count(Items::Words), vec!["synod:///in".into()], Some(output));
        spec.reduces = Some(1);
        let jobs = self.jobs.clone();
        tokio::task::spawn_blocking(move || jobs.run(spec, |_| ())).await.unwrap().unwrap();
        assert_eq!(self.cache.call(&["SET", "key", word]).await, Ok(Reply::String("OK".into())));
    }

    async fn check(&self, word: &'static str) {
        assert_eq!(self.kv.get("key").await.unwrap().unwrap().value, word);
        assert_eq!(self.store.get("key").await.unwrap().values, [word]);
        let counts = self.fs.open(&"/out/mr-out-0".parse().unwrap()).await.unwrap();
        let counts = counts.read(0..counts.length()).await.unwrap();
        assert_eq!(String::from_utf8(counts).unwrap(), format!("{word}\t1\n"));

        let values = self.cache.call(&["MGET", "key", "{key}absent"]).await.unwrap();
        assert_eq!(values, Reply::Array(vec![Reply::String(word.into()), Reply::Null]));
        assert_eq!(self.cache.call(&["multi"]).await.unwrap_err().kind(), ErrorKind::Refused);
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_read_fails_instead_of_mixing_old_and_new_bytes() {
    const LENGTH: usize = 8 << 20;
    let local = LocalCluster::start(env!("CARGO_BIN_EXE_synod"), &["fs", "--nodes", "1"]).unwrap();
    let client = fs::Client::new(&local.cluster().with_timeout(Duration::from_secs(120)));
    let path = "/file".parse().unwrap();
    let file = client.create(&path, fs::Layout::default()).await.unwrap();
    file.write(0, vec![1; LENGTH]).await.unwrap();

    let mut reader = client.open(&path).await.unwrap().reader(0..u64::MAX);
    reader.next().await.unwrap();
    file.write(0, vec![2; LENGTH]).await.unwrap();
    while let Ok(piece) = reader.next().await {
        assert!(piece.is_some(), "the read has ended without an error");
    }
    assert_eq!(reader.next().await, Err(fs::Error::Overwritten));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn clients_of_two_clusters_with_different_authorities_share_a_process() {
    let arguments = ["store,fs,jobs,cache", "--secure", "--nodes", "1"];
    let start = || LocalCluster::start(env!("CARGO_BIN_EXE_synod"), &arguments).unwrap();
    let east = start();
    let west = start();

    // All clients exist before the first is used, so the later ones could take over its settings.
    let of_east = Clients::new(&east).await;
    let of_west = Clients::new(&west).await;
    of_east.write("east", &east.cluster().addresses()[0]).await;
    of_west.write("west", &west.cluster().addresses()[0]).await;
    of_east.check("east").await;
    of_west.check("west").await;

    let connect = async |tls| kv::Client::connect(&east.cluster().with_tls(tls).unwrap()).await;
    let issued = std::process::Command::new(env!("CARGO_BIN_EXE_synod"))
        .args(["users", "token", "root", "test", "--cluster"])
        .arg(east.dir().join("cluster.toml"))
        .output();
    let token = String::from_utf8(issued.unwrap().stdout).unwrap();
    connect(trust(&east).with_token(token.trim())).await.unwrap().put("key", "new").await.unwrap();
    for tls in [root(&west), trust(&east).with_password("root", "not the password")] {
        assert_eq!(connect(tls).await.err().unwrap().kind(), ErrorKind::Refused);
    }
}
