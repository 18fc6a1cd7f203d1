//! Shrinks a failing run by delta debugging its decision log.
//!
//! A draw of 0 is the least disruptive result, and an exhausted stream continues with zeros.
//! Zeroing part of a log therefore removes the random events from that part of the run, and the
//! remaining draws explain the failure. Parts are tried from the largest down to single draws, in
//! all streams side by side, to gain the most from a limited budget. The remaining draws are then
//! halved.

use crate::Decisions;

/// The order in which streams are shrunk. The streams that select faults come first, since removing
/// a fault also removes the draws that it causes in other streams.
const ORDER: [usize; 6] = [0, 3, 2, 1, 5, 4];

/// The result of replaying a smaller log.
#[derive(Clone, Debug)]
pub enum Attempt {
    /// The run fails in the same way. Holds the part of the log that the replay used, from
    /// [`Sim::decisions`](crate::Sim::decisions).
    Fails(Decisions),
    /// The run does not fail in the same way.
    Passes,
    /// The budget is spent. This log was not tried, and no other will be.
    Stop,
}

/// Returns a log that fails like `log` and is no larger. The result is small if `attempt` allows
/// enough runs, and depends only on the answers of `attempt`.
pub fn shrink(log: Decisions, mut attempt: impl FnMut(&Decisions) -> Attempt) -> Decisions {
    shrink_with(log, &mut attempt)
}

fn shrink_with(log: Decisions, attempt: &mut dyn FnMut(&Decisions) -> Attempt) -> Decisions {
    let mut shrinking = Shrinking { best: log, attempt, is_over: false };
    loop {
        let before = (shrinking.best.weight(), shrinking.best.streams.clone());
        ORDER.iter().for_each(|stream| shrinking.cut(*stream));
        shrinking.in_parts(|draw| (draw > 0).then_some(0));
        shrinking.in_parts(|draw| (draw > 1).then_some(draw / 2));
        if shrinking.is_over || before == (shrinking.best.weight(), shrinking.best.streams.clone())
        {
            return shrinking.best;
        }
    }
}

struct Shrinking<'a> {
    best: Decisions,
    attempt: &'a mut dyn FnMut(&Decisions) -> Attempt,
    is_over: bool,
}

impl Shrinking<'_> {
    /// Keeps the change if the run still fails. Returns whether it was kept.
    fn change(&mut self, change: impl FnOnce(&mut Decisions)) -> bool {
        let mut changed = self.best.clone();
        change(&mut changed);
        if self.is_over || changed == self.best {
            return false;
        }
        match (self.attempt)(&changed) {
            Attempt::Fails(used) => self.best = used,
            Attempt::Passes => return false,
            Attempt::Stop => {
                self.is_over = true;
                return false;
            }
        }
        true
    }

    /// Truncates a stream as far as the run still fails.
    fn cut(&mut self, stream: usize) {
        let mut step = self.best.streams[stream].len();
        while step > 0 && !self.is_over {
            let keep = self.best.streams[stream].len().saturating_sub(step);
            if !self.change(|log| log.streams[stream].truncate(keep)) {
                step /= 2;
            }
            step = step.min(self.best.streams[stream].len());
        }
    }

    /// Applies `change` to all eligible draws of a stream, then to halves, quarters, and finally
    /// single draws.
    fn in_parts(&mut self, change: impl Fn(u64) -> Option<u64>) {
        let mut parts = 1;
        loop {
            let mut most = 0;
            for stream in ORDER {
                let draws = &self.best.streams[stream];
                let places = (0..draws.len()).filter(|place| change(draws[*place]).is_some());
                let places: Vec<_> = places.collect();
                most = most.max(places.len());
                if places.is_empty() || parts / 2 >= places.len() {
                    continue;
                }
                for part in places.chunks(places.len().div_ceil(parts)) {
                    self.change(|log| {
                        let draws = &mut log.streams[stream];
                        for place in part {
                            if let Some(draw) = draws.get_mut(*place) {
                                *draw = change(*draw).unwrap_or(*draw);
                            }
                        }
                    });
                }
            }
            if parts >= most || self.is_over {
                return;
            }
            parts *= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(network: Vec<u64>) -> Decisions {
        let streams = [vec![5; 40], network, vec![9; 3], Vec::new(), vec![1], vec![7; 2_000]];
        Decisions { config: String::new(), seed: 0, ended: String::new(), streams }
    }

    /// Fails where the draws 70 and 900 of the network are at least 3 and 40.
    fn fails(log: &Decisions) -> Attempt {
        let draw = |place: usize| log.streams[1].get(place).copied().unwrap_or(0);
        let fails = draw(70) >= 3 && draw(900) >= 40;
        if fails { Attempt::Fails(log.clone()) } else { Attempt::Passes }
    }

    #[test]
    fn the_draws_that_matter_are_left_and_are_small() {
        let mut runs = 0;
        let small = shrink(log((0..2_000).collect()), |log| {
            runs += 1;
            fails(log)
        });
        let left: Vec<_> = (0..).zip(&small.streams[1]).filter(|(_, draw)| **draw > 0).collect();
        assert_eq!(left, [(70, &4), (900, &56)]);
        assert_eq!((small.weight(), small.streams[1].len()), (2, 901));
        assert!(runs < 200, "{runs}");
        assert_eq!(small, shrink(log((0..2_000).collect()), fails));
    }

    #[test]
    fn a_budget_that_ends_leaves_a_log_that_fails_and_is_no_larger() {
        for most in 0..60 {
            let mut runs = 0;
            let small = shrink(log((0..2_000).collect()), |log| {
                runs += 1;
                if runs > most { Attempt::Stop } else { fails(log) }
            });
            assert!(runs <= most + 1 && matches!(fails(&small), Attempt::Fails(_)));
            assert!(small.weight() <= log((0..2_000).collect()).weight());
        }
    }
}
