//! One load on the file system, or on any mounted one; prints operations per second. `benches/fs/run` uses it.
//!
//! `fs_load HOST:PORT|/MOUNT DIRECTORY create|stat|rename|append|write|read WORKERS OPERATIONS`
//!
//! An operation of `write` and `read` is one MiB of one file. Writes and appends are synced, in two copies.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::ops::Range;
use std::time::Instant;

use bytes::Bytes;
use synod_fs_client::{Change, Client, Layout, Options, Path};
use tokio::task::JoinSet;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const RECORD: [u8; 1_024] = [7; 1_024];
const PIECE_MIB: usize = 8;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let words: Vec<&str> = std::env::args().skip(1).map(|word| &*word.leak()).collect();
    let [target, directory, load, workers, operations] = words[..] else {
        return Err("usage: fs_load TARGET DIRECTORY LOAD WORKERS OPERATIONS".into());
    };
    let (workers, operations): (usize, usize) = (workers.parse()?, operations.parse()?);
    let (client, mut running) = (Client::new([target], Options::default()), JoinSet::new());
    let begin = Instant::now();
    for worker in 0..workers {
        let share = operations * worker / workers..operations * (worker + 1) / workers;
        match target.starts_with('/') {
            true => running
                .spawn_blocking(move || mounted(&format!("{target}/{directory}"), load, share)),
            false => running.spawn(native(client.clone(), directory, load, share)),
        };
    }
    running.join_all().await.into_iter().collect::<Result<()>>()?;
    println!("{}", operations as f64 / begin.elapsed().as_secs_f64());
    Ok(())
}

async fn native(client: Client, directory: &str, load: &str, share: Range<usize>) -> Result<()> {
    let path = |stem, number| format!("/{directory}/{stem}-{number:07}").parse::<Path>();
    let layout = Layout { copies: 2, ..Layout::default() };
    match load {
        "append" => {
            let file = client.open(&path("moved", 0)?).await?;
            for _ in share {
                file.append(&[RECORD]).await?;
            }
        }
        "write" => {
            let mut writer = client.create(&path("large", share.start)?, layout).await?.writer(0);
            let piece = Bytes::from(vec![7; PIECE_MIB << 20]);
            for _ in share.step_by(PIECE_MIB) {
                writer.write(piece.clone()).await?;
            }
            writer.finish().await?;
        }
        "read" => {
            let mut reader = client.open(&path("large", share.start)?).await?.reader(0..u64::MAX);
            while reader.next().await?.is_some() {}
        }
        _ => {
            for number in share {
                let (file, to) = (path("file", number)?, path("moved", number)?);
                match load {
                    "create" => drop(client.create(&file, layout).await?),
                    "stat" => drop(client.status(&file).await?),
                    "rename" => client.change(&file, Change::Rename { to, replace: false }).await?,
                    _ => return Err(format!("there is no load {load}").into()),
                }
            }
        }
    }
    Ok(())
}

fn mounted(directory: &str, load: &str, mut share: Range<usize>) -> Result<()> {
    let path = |stem, number| format!("{directory}/{stem}-{number:07}");
    fs::create_dir_all(directory)?;
    match load {
        "create" => {
            share.try_for_each(|number| File::create_new(path("file", number)).map(drop))?;
        }
        "stat" => share.try_for_each(|number| fs::metadata(path("file", number)).map(drop))?,
        "rename" => {
            share.try_for_each(|number| fs::rename(path("file", number), path("moved", number)))?;
        }
        "append" => {
            let mut file = File::options().append(true).open(path("moved", 0))?;
            share.try_for_each(|_| file.write_all(&RECORD).and_then(|()| file.sync_data()))?;
        }
        "write" => {
            let (mut file, piece) =
                (File::create_new(path("large", share.start))?, vec![7; PIECE_MIB << 20]);
            share.step_by(PIECE_MIB).try_for_each(|_| file.write_all(&piece))?;
            file.sync_all()?;
        }
        "read" => {
            let (mut file, mut piece) = (File::open(path("large", share.start))?, vec![0; 1 << 20]);
            share.try_for_each(|_| file.read_exact(&mut piece))?;
        }
        _ => return Err(format!("there is no load {load}").into()),
    }
    Ok(())
}
