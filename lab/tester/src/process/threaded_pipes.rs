//! Pipes that never block, on Windows, which cannot poll them.
//!
//! Each pipe has a thread that blocks in the lab's place. The two exchange bytes through a slot.

use std::io::{self, ErrorKind, PipeReader, PipeWriter, Read, Write};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use synod_io::sync::lock;

use super::READ_BYTES;

/// Announces a change of any slot, so that one thread can wait for many.
static CHANGED: Condvar = Condvar::new();
static WAITING: Mutex<()> = Mutex::new(());

/// At most `READ_BYTES` bytes. The next write must wait until all of them are read.
#[derive(Default)]
struct Slot {
    bytes: Vec<u8>,
    is_closed: bool,
}

/// One of the two ends of a slot. Dropping either closes the slot.
pub(super) struct End(Arc<Mutex<Slot>>);
pub(super) type Reader = End;
pub(super) type Writer = End;

pub(super) struct Awaited<'a> {
    end: &'a End,
    is_for_reading: bool,
}

impl End {
    fn pair() -> (Self, Self) {
        let slot = Arc::default();
        (Self(Arc::clone(&slot)), Self(slot))
    }

    fn change<T>(&self, change: impl FnOnce(&mut Slot) -> T) -> T {
        let result = change(&mut lock(&self.0));
        // A waiter holds this lock from its check until it sleeps, so it cannot miss the change.
        drop(lock(&WAITING));
        CHANGED.notify_all();
        result
    }
}

impl Read for End {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.change(|slot| {
            if slot.bytes.is_empty() && !slot.is_closed {
                return Err(ErrorKind::WouldBlock.into());
            }
            let length = slot.bytes.as_slice().read(buffer)?;
            slot.bytes.drain(..length);
            Ok(length)
        })
    }
}

impl Write for End {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.change(|slot| match (slot.is_closed, slot.bytes.is_empty()) {
            (true, _) => Err(ErrorKind::BrokenPipe.into()),
            (false, false) => Err(ErrorKind::WouldBlock.into()),
            (false, true) => slot.bytes.write(&bytes[..bytes.len().min(READ_BYTES)]),
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.change(|slot| slot.is_closed = true);
    }
}

pub(super) fn reader(mut pipe: PipeReader) -> io::Result<Reader> {
    let (reader, mut writer) = End::pair();
    let mut buffer = vec![0; READ_BYTES];
    thread::Builder::new().spawn(move || -> io::Result<()> {
        while let length @ 1.. = pipe.read(&mut buffer)? {
            wait(&mut [writable(&writer)], Duration::MAX)?;
            writer.write_all(&buffer[..length])?;
        }
        Ok(())
    })?;
    Ok(reader)
}

pub(super) fn writer(mut pipe: PipeWriter) -> io::Result<Writer> {
    let (mut reader, writer) = End::pair();
    let mut buffer = vec![0; READ_BYTES];
    thread::Builder::new().spawn(move || -> io::Result<()> {
        loop {
            wait(&mut [readable(&reader)], Duration::MAX)?;
            match reader.read(&mut buffer)? {
                0 => return Ok(()),
                length => pipe.write_all(&buffer[..length])?,
            }
        }
    })?;
    Ok(writer)
}

pub(super) fn readable(end: &Reader) -> Awaited<'_> {
    Awaited { end, is_for_reading: true }
}

pub(super) fn writable(end: &Writer) -> Awaited<'_> {
    Awaited { end, is_for_reading: false }
}

/// Waits until one of the pipes is ready or closed. Returns for each whether it is.
pub(super) fn wait(awaited: &mut [Awaited<'_>], timeout: Duration) -> io::Result<Vec<bool>> {
    let is_ready = |pipe: &Awaited<'_>| {
        let slot = lock(&pipe.end.0);
        slot.is_closed || slot.bytes.is_empty() != pipe.is_for_reading
    };
    let waited =
        CHANGED.wait_timeout_while(lock(&WAITING), timeout, |()| !awaited.iter().any(is_ready));
    drop(waited.unwrap_or_else(PoisonError::into_inner));
    Ok(awaited.iter().map(is_ready).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn a_full_pipe_blocks_nobody_and_delivers_every_byte_before_its_end() {
        let (output, input) = io::pipe().unwrap();
        let mut output = reader(output).unwrap();
        let mut input = writer(input).unwrap();
        assert_eq!(output.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        assert_eq!(wait(&mut [readable(&output), writable(&input)], LONG).unwrap(), [false, true]);

        let all: Vec<u8> = (0..=250).cycle().take(8 << 20).collect();
        let mut sent = 0;
        while wait(&mut [writable(&input)], Duration::from_millis(100)).unwrap() == [true] {
            sent += input.write(&all[sent..]).unwrap();
            assert!(sent < all.len(), "the buffers have no limit");
        }
        drop(input);

        let mut received = Vec::new();
        while output.read_to_end(&mut received).is_err() {
            assert_eq!(wait(&mut [readable(&output)], LONG).unwrap(), [true]);
        }
        assert!(sent > 0 && received == all[..sent]);
    }

    #[test]
    fn writes_fail_once_the_process_has_closed_its_input() {
        let mut input = writer(io::pipe().unwrap().1).unwrap();
        let error = loop {
            assert_eq!(wait(&mut [writable(&input)], LONG).unwrap(), [true]);
            if let Err(error) = input.write_all(b"line") {
                break error;
            }
        };
        assert_eq!(error.kind(), ErrorKind::BrokenPipe);
    }
}
