//! Runs one engine by the real clock, for a process that has its own event loop.
//!
//! The [`Driver`] keeps the engine's timers. The caller supplies all other inputs and performs the
//! [`Action`]s in order, finishing each [`Action::Persist`] before the actions after it. No effect
//! is therefore ever held. Replicated logs, which overlap syncs with other work, need
//! `synod-runtime` instead.

use std::time::Instant;

use synod_engine::{Context, Effect, Engine, Input, Random, SmallMap, TaskId, To, Token};

/// An [`Effect`] that the caller performs.
pub enum Action<E: Engine> {
    /// Make a record durable, before performing any later action.
    Persist(E::Record),
    Send(To, E::Message),
    /// Start a task, and report its end with [`Input::TaskDone`].
    StartTask(TaskId, E::Task),
    AbortTask(TaskId),
    Emit(E::Event),
}

/// An engine with its clock, random number generator and timers.
pub struct Driver<E: Engine> {
    engine: E,
    random: Random,
    started: Instant,
    timers: SmallMap<E::Timer, Instant>,
    /// The effects of the current step. Kept between steps to reuse the allocation.
    effects: Vec<Effect<E>>,
    actions: Vec<Action<E>>,
}

impl<E: Engine> Driver<E> {
    /// Starts an engine that has already replayed its records.
    pub fn start(engine: E, seed: u64) -> Self {
        let mut driver = Self {
            engine,
            random: Random::new(seed),
            started: Instant::now(),
            timers: SmallMap::new(),
            effects: Vec::new(),
            actions: Vec::new(),
        };
        driver.step(Input::Start);
        driver
    }

    pub fn engine(&self) -> &E {
        &self.engine
    }

    /// The current time on the engine's clock.
    pub fn now(&self) -> synod_engine::Instant {
        synod_engine::Instant::START + self.started.elapsed()
    }

    /// Passes an input to the engine. Its actions wait for [`flush`](Self::flush).
    pub fn step(&mut self, input: Input<E>) {
        let elapsed = self.started.elapsed();
        let now = synod_engine::Instant::START + elapsed;
        self.engine.step(&mut Context::new(now, &mut self.random, &mut self.effects), input);
        for effect in self.effects.drain(..) {
            self.actions.push(match effect {
                Effect::SetTimer { timer, after } => {
                    self.timers.insert(timer, self.started + elapsed + after);
                    continue;
                }
                Effect::CancelTimer(timer) => {
                    self.timers.remove(&timer);
                    continue;
                }
                Effect::Persist(record) => Action::Persist(record),
                Effect::Send { to, message, .. } => Action::Send(to, message),
                Effect::StartTask { id, task, .. } => Action::StartTask(id, task),
                Effect::AbortTask(id) => Action::AbortTask(id),
                Effect::Emit { event, .. } => Action::Emit(event),
            });
        }
    }

    /// Passes a request that gets no reply, and so needs no token of its own.
    pub fn request(&mut self, request: E::Request) {
        self.step(Input::Request { token: Token(0), request });
    }

    /// The time at which [`fire_timer`](Self::fire_timer) should next be called, if any.
    pub fn next_timer(&self) -> Option<Instant> {
        self.timers.values().min().copied()
    }

    /// Passes the earliest timer to the engine if it is due, and returns it.
    pub fn fire_timer(&mut self) -> Option<E::Timer> {
        let earliest = self.timers.iter().min_by_key(|(_, due)| **due);
        let (&timer, _) = earliest.filter(|(_, due)| **due <= Instant::now())?;
        self.timers.remove(&timer);
        self.step(Input::Timer(timer));
        Some(timer)
    }

    /// Ends a batch of inputs with [`Input::Flush`], and returns the batch's actions in order.
    #[must_use = "the caller performs the actions"]
    pub fn flush(&mut self) -> Vec<Action<E>> {
        self.step(Input::Flush);
        std::mem::take(&mut self.actions)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::hash::Hasher;
    use std::time::Duration;
    use std::{fmt, iter};

    use synod_engine::{Class, Corrupt, Message, Sound};

    use super::*;

    #[derive(Clone, Debug)]
    enum NoMessage {}

    impl Message for NoMessage {
        fn class(&self) -> Class {
            match *self {}
        }
    }

    impl fmt::Display for NoMessage {
        fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
            match *self {}
        }
    }

    /// Sets or cancels timers on request, and emits the name of every other input.
    #[derive(Clone)]
    struct Alarms;

    impl Engine for Alarms {
        type Config = ();
        type Message = NoMessage;
        type Record = Infallible;
        type Timer = &'static str;
        type Request = (&'static str, Option<Duration>);
        type Event = &'static str;
        type Task = ();
        type Output = ();
        type Rules = Sound;
        type View = u8;

        fn new((): ()) -> Self {
            Self
        }

        fn replay(&mut self, record: Infallible) -> Result<(), Corrupt> {
            match record {}
        }

        fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
            match input {
                Input::Request { request: (timer, Some(after)), .. } => {
                    context.set_timer(timer, after);
                }
                Input::Request { request: (timer, None), .. } => context.cancel_timer(timer),
                Input::Timer(timer) => context.emit(timer),
                Input::Start => context.emit("start"),
                _ => context.emit("flush"),
            }
        }

        fn fingerprint<H: Hasher>(&self, _: synod_engine::Instant, _: &mut H) {}

        fn view(&self) -> u8 {
            0
        }
    }

    #[test]
    fn a_due_timer_fires_once_unless_it_was_replaced_or_cancelled() {
        let (mut driver, hour) = (Driver::start(Alarms, 0), Duration::from_secs(3_600));
        for timer in ["due", "replaced", "cancelled"] {
            driver.request((timer, Some(Duration::ZERO)));
        }
        driver.request(("replaced", Some(hour)));
        driver.request(("cancelled", None));
        assert_eq!(iter::from_fn(|| driver.fire_timer()).collect::<Vec<_>>(), ["due"]);
        assert!(driver.next_timer() > Some(Instant::now() + hour / 2));
        let actions = driver.flush();
        assert!(matches!(
            actions[..],
            [Action::Emit("start"), Action::Emit("due"), Action::Emit("flush")]
        ));
    }
}
