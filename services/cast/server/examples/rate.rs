//! A benchmark member that multicasts small messages in total order as fast as possible. It prints
//! the deliveries per second while all members were present. `benches/cast/run` starts one on each
//! host: `rate SECONDS BYTES MEMBER HOST:PORT…`.

use std::error::Error;
use std::time::{Duration, Instant};

use synod_cast_server::{Config, Event, Group, Order};

/// Unmeasured time before and after the measurement, because members do not start and stop
/// together.
const MARGIN: Duration = Duration::from_millis(500);
/// The failure timeout of corosync, which this benchmark is compared with. Members that share
/// processors can stall for long.
const SILENCE: Duration = Duration::from_secs(3);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let words: Vec<_> = std::env::args().skip(1).collect();
    let [seconds, bytes, member, hosts @ ..] = &words[..] else {
        return Err("usage: rate SECONDS BYTES MEMBER HOST:PORT…".into());
    };
    let window = Duration::try_from_secs_f64(seconds.parse()?)?;
    let payload = bytes::Bytes::from(vec![7; bytes.parse()?]);
    let multicast = Some("239.255.77.73:17499".parse()?);
    let config = Config { multicast, silence: SILENCE, ..Config::new(member.parse()?, hosts) };
    let (group, mut events) = Group::join(&config)?;
    let is_whole = |event: &Event| match event {
        Event::View { members, .. } => Some(members.len() == hosts.len()),
        _ => None,
    };
    while is_whole(&events.next().await.ok_or("it has left")??) != Some(true) {}
    tokio::spawn(async move { while group.cast(Order::Total, payload.clone()).await.is_ok() {} });

    let begin = Instant::now() + MARGIN;
    let (mut delivered, mut are_all_there) = (0_u64, true);
    let count = async {
        while let Some(Ok(event)) = events.next().await {
            are_all_there = is_whole(&event).unwrap_or(are_all_there);
            let counts = are_all_there && matches!(event, Event::Delivered { .. });
            delivered += u64::from(counts && (begin..begin + window).contains(&Instant::now()));
        }
    };
    if tokio::time::timeout(window + 2 * MARGIN, count).await.is_ok() {
        return Err("it has left".into());
    }
    println!("{:.0}", delivered as f64 / window.as_secs_f64());
    Ok(())
}
