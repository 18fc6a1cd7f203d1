//! Streams: order, back pressure, and the failures of either end.

use std::cell::Cell;
use std::future::pending;
use std::io::{self, Cursor, Read, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::join;

use super::{in_time, network, outcome, receiving, sending, until};
use crate::files::manifest::MAX_SEGMENT_BYTES;
use crate::files::{
    Network, ReceiveOptions, SendOptions, StreamError, StreamProgress, Summary, receive,
    receive_stream, send, send_stream,
};

/// An output that the test can read.
#[derive(Clone, Default)]
pub(super) struct Captured(Arc<Mutex<Vec<u8>>>);

impl Captured {
    pub(super) fn bytes(&self) -> Vec<u8> {
        self.0.lock().unwrap().clone()
    }
}

impl Write for Captured {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn send_to(
    place: Network,
    receivers: usize,
    input: impl Read + Send + 'static,
) -> Result<Summary, StreamError> {
    send_stream(&sending(place, receivers), &SendOptions::default(), input, in_time(), drop).await
}

async fn receive_as(
    place: Network,
    name: &str,
    output: impl Write + Send + 'static,
) -> Result<u64, StreamError> {
    let config = receiving(place, name, Path::new(""));
    receive_stream(&config, &ReceiveOptions::default(), output, in_time(), drop).await
}

#[tokio::test]
async fn a_stream_of_several_segments_arrives_in_order_despite_loss() {
    let place = network();
    let bytes: Vec<u8> = (0..MAX_SEGMENT_BYTES as u64 / 7).flat_map(u64::to_le_bytes).collect();
    let (clean, lossy) = (Captured::default(), Captured::default());
    let mut config = receiving(place, "lossy", Path::new(""));
    config.drop_per_million = 50_000;
    let options = ReceiveOptions::default();
    let (sent, first, second) = join!(
        send_to(place, 2, Cursor::new(bytes.clone())),
        receive_as(place, "clean", clean.clone()),
        receive_stream(&config, &options, lossy.clone(), in_time(), drop),
    );

    let sent = sent.unwrap();
    assert_eq!([first.unwrap(), second.unwrap(), sent.bytes], [bytes.len() as u64; 3]);
    assert_eq!(["clean", "lossy"].map(|name| outcome(&sent, name)), [Ok(()); 2]);
    assert!(clean.bytes() == bytes && lossy.bytes() == bytes);
}

#[tokio::test]
async fn an_empty_stream_is_whole() {
    let place = network();
    let (sent, received) =
        join!(send_to(place, 1, io::empty()), receive_as(place, "a", io::sink()));
    assert_eq!((outcome(&sent.unwrap(), "a"), received.unwrap()), (Ok(()), 0));
}

#[tokio::test]
async fn a_blocked_output_stops_the_input_and_a_stopped_sender_fails_the_receiver() {
    /// An endless input that counts its bytes.
    struct Counted(Arc<Mutex<usize>>);
    impl Read for Counted {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            *self.0.lock().unwrap() += buffer.len();
            Ok(buffer.len())
        }
    }

    let (place, read) = (network(), Arc::new(Mutex::new(0)));
    let (_unread, output) = io::pipe().unwrap();
    let confirmed = Cell::new(0);
    let on_event = |event| {
        if let StreamProgress::Sent { bytes, .. } = event {
            confirmed.set(bytes);
        }
    };
    let stalled = async {
        until(|| confirmed.get() > 0).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
    };
    let (config, options) = (sending(place, 1), SendOptions::default());
    let (sent, received) = join!(
        send_stream(&config, &options, Counted(Arc::clone(&read)), stalled, on_event),
        receive_as(place, "a", output),
    );

    // One segment is being written, one waits for that, and one is read ahead.
    assert!(*read.lock().unwrap() <= 3 * MAX_SEGMENT_BYTES);
    assert!(sent.unwrap_err().to_string().contains("the sender was stopped"));
    assert!(matches!(received, Err(StreamError::Incomplete { .. })), "{received:?}");
}

#[tokio::test]
async fn a_failed_input_fails_both_ends() {
    let (place, output) = (network(), Captured::default());
    let (input, mut typed) = io::pipe().unwrap();
    // Reading a folder fails.
    let input = input.chain(std::fs::File::open("/").unwrap());
    let (sent, received, ()) =
        join!(send_to(place, 1, input), receive_as(place, "a", output.clone()), async {
            typed.write_all(b"begin").unwrap();
            until(|| output.bytes() == b"begin").await;
            drop(typed);
        });
    assert!(sent.unwrap_err().to_string().contains("the input cannot be read"));
    assert!(matches!(received, Err(StreamError::Incomplete { bytes: 5, .. })), "{received:?}");
}

#[tokio::test]
async fn receivers_that_cannot_take_the_stream_fail_with_a_reason_and_delay_no_other() {
    let (place, output, dir) = (network(), Captured::default(), tempfile::tempdir().unwrap());
    let (input, mut typed) = io::pipe().unwrap();
    let (_, closed) = io::pipe().unwrap();
    let folder = receiving(place, "folder", dir.path());
    let late = async {
        typed.write_all(b"begin").unwrap();
        until(|| output.bytes() == b"begin").await;
        // The second piece shows that the first segment is over.
        typed.write_all(b" more").unwrap();
        until(|| output.bytes() == b"begin more").await;
        let late = receive_as(place, "late", io::sink()).await;
        typed.write_all(b" end").unwrap();
        drop(typed);
        late
    };
    let options = ReceiveOptions::default();
    let (sent, good, broken, _, late) = join!(
        send_to(place, 3, input),
        receive_as(place, "good", output.clone()),
        receive_as(place, "closed", closed),
        receive(&folder, &options, in_time(), drop),
        late,
    );

    let sent = sent.unwrap();
    assert_eq!((good.unwrap(), outcome(&sent, "good")), (14, Ok(())));
    assert!(broken.is_err() && late.is_err());
    for (name, why) in
        [("closed", "cannot be written"), ("folder", "cast receive -"), ("late", "had begun")]
    {
        assert!(outcome(&sent, name).unwrap_err().contains(why), "{sent:?}");
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_receiver_of_a_stream_refuses_files() {
    let (place, file) = (network(), tempfile::NamedTempFile::new().unwrap());
    let mut config = sending(place, 1);
    config.files.push(file.path().into());
    let options = SendOptions::default();
    let (sent, received) =
        join!(send(&config, &options, pending(), drop), receive_as(place, "a", io::sink()));
    assert!(outcome(&sent.unwrap(), "a").unwrap_err().contains("expects a stream"));
    assert!(received.unwrap_err().to_string().contains("expects a stream"));
}

#[tokio::test]
async fn a_receiver_takes_only_the_stream_with_its_name() {
    for (sent_as, expected, refusal) in [
        (Some("p1"), Some("p1"), None),
        (
            Some("p2"),
            Some("p1"),
            Some(r#""p2" was sent, but this receiver expects the stream "p1""#),
        ),
        (Some("p2"), None, Some("expects a stream without a name")),
        (None, Some("p1"), Some("a stream without a name was sent")),
    ] {
        let (place, output) = (network(), Captured::default());
        let (sender, receiver) = (sending(place, 1), receiving(place, "a", Path::new("")));
        let named = SendOptions { stream_name: sent_as.map(Into::into), ..SendOptions::default() };
        let expecting =
            ReceiveOptions { stream_name: expected.map(Into::into), ..ReceiveOptions::default() };
        let (sent, received) = join!(
            send_stream(&sender, &named, &b"data"[..], in_time(), drop),
            receive_stream(&receiver, &expecting, output.clone(), in_time(), drop),
        );

        if let Some(why) = refusal {
            assert!(outcome(&sent.unwrap(), "a").unwrap_err().contains(why));
            assert!(received.unwrap_err().to_string().contains(why) && output.bytes().is_empty());
        } else {
            assert_eq!((outcome(&sent.unwrap(), "a"), received.unwrap()), (Ok(()), 4));
        }
    }
}

#[tokio::test]
async fn a_full_output_fails_with_the_number_of_bytes_that_it_took() {
    let place = network();
    let (sent, received) =
        join!(send_to(place, 1, &b"too long"[..]), receive_as(place, "a", Cursor::new([0_u8; 3])));
    assert!(outcome(&sent.unwrap(), "a").is_err());
    assert!(matches!(received, Err(StreamError::Incomplete { bytes: 3, .. })), "{received:?}");
}

#[tokio::test]
async fn a_reader_that_hangs_is_dropped_and_a_slow_one_is_not() {
    /// An output that takes longer than the stall timeout for its first MiB, in short pauses.
    struct Slow(usize);
    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if self.0 < 1 << 20 {
                std::thread::sleep(Duration::from_millis(300));
            }
            self.0 += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    let (place, length) = (network(), MAX_SEGMENT_BYTES as u64 + 1_000_000);
    let (_unread, hung) = io::pipe().unwrap();
    let config = sending(place, 2);
    let options =
        SendOptions { stall_timeout: Some(Duration::from_secs(3)), ..SendOptions::default() };
    let (sent, slow, hung) = join!(
        send_stream(&config, &options, io::repeat(7).take(length), in_time(), drop),
        receive_as(place, "slow", Slow(0)),
        receive_as(place, "hung", hung),
    );

    let sent = sent.unwrap();
    assert_eq!((outcome(&sent, "slow"), slow.unwrap()), (Ok(()), length));
    assert!(outcome(&sent, "hung").unwrap_err().contains("no progress"), "{sent:?}");
    assert!(matches!(hung, Err(StreamError::Incomplete { .. })), "{hung:?}");
}
