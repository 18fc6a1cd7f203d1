//! Gets the shapes of a type by watching what its `Deserialize` asks for.
//!
//! Each run follows one path into the type, notes the request at its end, and fails. No whole value is
//! built, so a part that rejects made-up values hides no other field.

mod filler;
mod probe;

use std::any::type_name;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::marker::PhantomData;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Mutex, Once};

use serde::de::DeserializeOwned;
use synod_engine::Random;
use synod_io::sync::lock;

use super::schema::{Member, Note, Schema, Shape, ShapeId};
use super::{Mismatch, UNSUPPORTED};
use filler::{Filler, Stop};
use probe::{Names, Notes, Probe, Request};

/// Maximum number of shapes of a type. Further parts are opaque.
const MAX_SHAPES: usize = 20_000;
/// Number of made-up values with which a type is tried.
const SAMPLES: usize = 500;
/// Number of random choices in one such value, which bounds its size.
const CHOICES: usize = 100;

pub(super) struct Traced {
    pub(super) schema: Schema,
    /// The first part of the type that cannot be read.
    pub(super) unsupported: Option<Mismatch>,
}

/// Traces a type, once in a process.
pub(super) fn of<T: DeserializeOwned>() -> &'static Traced {
    static KNOWN: Mutex<BTreeMap<usize, &Traced>> = Mutex::new(BTreeMap::new());

    // `T` may have no `TypeId`. Two types share this address only if their code is the same.
    let trace: fn() -> Traced = || trace(type_name::<T>(), |probe| drop(T::deserialize(probe)));
    lock(&KNOWN).entry(trace as usize).or_insert_with(|| Box::leak(Box::new(trace())))
}

fn trace(name: &'static str, run: fn(Probe<'_>)) -> Traced {
    let mut tracer = Tracer {
        name,
        run,
        shapes: Vec::new(),
        notes: Vec::new(),
        unsupported: None,
        known: Vec::new(),
        waiting: VecDeque::new(),
    };
    tracer.visit(Vec::new());
    while let Some((id, path, request)) = tracer.waiting.pop_front() {
        tracer.shapes[id] = tracer.expand(id, &path, request);
    }
    Traced { schema: Schema::new(tracer.shapes, &tracer.notes), unsupported: tracer.unsupported }
}

/// Gives made-up values of `T` to `check`, and returns its first error. The values are the same in every run.
pub(super) fn try_samples<T: DeserializeOwned>(
    check: impl Fn(T) -> Result<(), Mismatch>,
) -> Result<(), Mismatch> {
    let mut rng = Random::new(0);
    for sample in 0..SAMPLES {
        let choices = RefCell::new((0..CHOICES).map(|_| rng.bits()));
        let filler = Filler::new(sample % filler::ATTEMPTS).choosing(&choices);
        let mut checked = Ok(());
        quietly(|| match filler.fill(PhantomData) {
            Ok(value) => checked = check(value),
            Err(Stop::Unsupported(name)) => {
                checked = Err(Mismatch::new(UNSUPPORTED).within(|| name));
            }
            Err(Stop::Missing(_) | Stop::Failed) => {}
        });
        checked?;
    }
    Ok(())
}

/// Runs `work`, and hides its panic from the program's hook, which might exit. A hand-written `Deserialize` may
/// unwrap a made-up value, or the error with which each run ends.
fn quietly(work: impl FnOnce()) {
    thread_local!(static IS_TRACING: Cell<bool> = const { Cell::new(false) });
    static WRAP_HOOK: Once = Once::new();

    // A thread that unwinds cannot change the hook.
    if !std::thread::panicking() {
        WRAP_HOOK.call_once(|| {
            let hook = panic::take_hook();
            panic::set_hook(Box::new(move |panic| {
                if !IS_TRACING.get() {
                    hook(panic);
                }
            }));
        });
    }
    IS_TRACING.set(true);
    synod_io::panic::tolerate(AssertUnwindSafe(work)).ok();
    IS_TRACING.set(false);
}

struct Tracer {
    /// The name of the whole type.
    name: &'static str,
    run: fn(Probe<'_>),
    shapes: Vec<Shape>,
    notes: Vec<(ShapeId, Note)>,
    unsupported: Option<Mismatch>,
    /// The shapes by their visitors. A recursive type reaches one again.
    known: Vec<([&'static str; 2], Request, ShapeId)>,
    /// The shapes whose parts are not traced yet, with their paths.
    waiting: VecDeque<(ShapeId, Vec<usize>, Request)>,
}

impl Tracer {
    /// Follows `path` with other made-up values until its end is reached. `supplied` has the fields for a struct at its end.
    fn follow(&self, path: &[usize], supplied: Option<&[&'static str]>) -> Notes {
        let mut found = Notes::default();
        for attempt in 0..filler::ATTEMPTS {
            let notes = RefCell::new(Notes { holder: self.name, ..Notes::default() });
            let probe = Probe { path, supplied, attempt, notes: &notes, variant: None };

            quietly(|| (self.run)(probe));
            found = notes.into_inner();
            if found.request.is_some() {
                break;
            }
        }
        found
    }

    /// The shape at the end of a path, and the identity of the field or variant that leads there.
    fn visit(&mut self, path: Vec<usize>) -> (ShapeId, Option<u64>) {
        let Notes { request, visitor, part, unsupported, .. } = self.follow(&path, None);
        self.unsupported = self.unsupported.take().or(unsupported);
        let request = request.filter(|_| self.shapes.len() < MAX_SHAPES);
        let request = request.unwrap_or(Request::Leaf(Shape::Opaque));
        let id = self.shapes.len();
        if let Some(visitor) = visitor {
            let mut known = self.known.iter();
            match known.find(|(other, asked, _)| *other == visitor && *asked == request) {
                Some((.., id)) => return (*id, part),
                None => self.known.push((visitor, request.clone(), id)),
            }
        }
        if let (Request::List | Request::Leaf(Shape::Bytes), Some([_, value])) = (&request, visitor)
        {
            // Serde reads a set as a list, so only the name of the collection shows it.
            let is_set = value.split_once('<').is_some_and(|(name, _)| name.ends_with("Set"));
            self.notes.push((id, if is_set { Note::Set } else { Note::Sequence }));
        }
        self.shapes.push(Shape::Opaque);
        self.waiting.push_back((id, path, request));
        (id, part)
    }

    fn expand(&mut self, id: ShapeId, path: &[usize], request: Request) -> Shape {
        let mut child = |position| self.visit([path, &[position]].concat()).0;
        match request {
            Request::Leaf(shape) => shape,
            Request::Option => Shape::Option(child(0)),
            Request::Newtype => Shape::Newtype(child(0)),
            Request::List => Shape::List(child(0)),
            Request::Map => Shape::Map(child(0), child(1)),
            Request::Tuple(length) => Shape::Tuple((0..length).map(child).collect()),
            Request::Enum(name, variants) => Shape::Enum(name.into(), self.parts(path, variants)),
            Request::Struct(name, names) => {
                let unsupported_before = self.unsupported.clone();
                let mut fields = self.parts(path, names);
                let required = self.required(path, names.len());
                for field in &mut fields {
                    field.is_required = required.iter().any(|name| field.is_named(name));
                }

                let first = self.follow(&[path, &[0]].concat(), None);
                if first.part.is_some() {
                    self.notes.push((id, Note::Derived));
                } else if names.len() == 2 && matches!(first.request, Some(Request::Enum(..))) {
                    // This is an enum with `tag` and `content`. It buffers the content only if that comes
                    // before the tag, as in a probe. The samples judge its variants.
                    self.unsupported = unsupported_before;
                }
                Shape::Struct(name.into(), fields)
            }
        }
    }

    fn parts(&mut self, path: &[usize], names: Names) -> Vec<Member> {
        let mut parts: Vec<Member> = Vec::new();
        let mut previous = None;
        for (position, name) in names.iter().enumerate() {
            let (shape, identity) = self.visit([path, &[position]].concat());

            // Serde lists the aliases of a part next to its name.
            match parts.last_mut().filter(|_| identity.is_some() && identity == previous) {
                Some(part) => part.names.push((*name).into()),
                None => {
                    parts.push(Member { names: vec![(*name).into()], shape, is_required: false });
                }
            }
            previous = identity;
        }
        parts
    }

    /// The fields that a struct misses, one after another, as far as values for them can be made up.
    fn required(&self, path: &[usize], count: usize) -> Vec<&'static str> {
        let mut required = Vec::new();
        while required.len() < count
            && let Some(missing) = self.follow(path, Some(&required)).missing
        {
            required.push(missing);
        }
        required
    }
}
