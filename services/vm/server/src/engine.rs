//! The WebAssembly engine: wasmtime, set up to be deterministic. No other module names it.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use synod_vm_core::{Dialect, Ending, Function};
use wasmtime::{
    AsContextMut, Caller, Config, Engine, Extern, ExternType, FuncType, Global, InstancePre,
    Linker, Memory, Module, ResourceLimiter, Store, Trap, Val, WasmBacktrace,
};

use crate::asyncify::GLOBAL;
use crate::cache::cached;
use crate::guest::{Host, Interrupt, STACK_BYTES};
use crate::snapshot::Frozen;
use crate::{Error, Image, Result};

const MAX_TABLE_ELEMENTS: usize = 1 << 22;
const PAGE_BYTES: u64 = 64 << 10;
/// Size of the scratch area. Asyncify writes the stack into the start of the guest's memory, which
/// is restored afterwards: first two words with the stack's bounds, then the stack.
const SCRATCH_BYTES: usize = 4 * STACK_BYTES;
const SCRATCH_HEADER_BYTES: usize = 8;

/// A module that is compiled and linked.
#[derive(Clone)]
pub(crate) struct Program {
    linked: InstancePre<State>,
    memory_bytes: u64,
}

pub(crate) struct Instance {
    store: Store<State>,
    instance: wasmtime::Instance,
    memory: Memory,
}

struct State {
    host: Host,
    limit: Limit,
    memory: Option<Memory>,
    interrupt: Option<Interrupt>,
    /// While the stack is unwound or rewound: the saved scratch area, and the arguments of the
    /// call.
    saved: Option<(Vec<u8>, Vec<u64>)>,
}

struct Limit {
    memory_bytes: u64,
    was_reached: bool,
    /// Number of elements in all tables together.
    table_elements: usize,
}

impl ResourceLimiter for Limit {
    fn memory_growing(
        &mut self,
        _: usize,
        desired: usize,
        most: Option<usize>,
    ) -> wasmtime::Result<bool> {
        // The module's own maximum is checked here, so that only the host can fail a growth later.
        self.was_reached = desired as u64 > self.memory_bytes;
        Ok(!self.was_reached && most.is_none_or(|most| desired <= most))
    }

    /// Halts the replica. By default the guest would get -1, which no log records and no replay repeats.
    /// Tables need no such method, because wasmtime fails the call if their allocation fails.
    fn memory_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        wasmtime::bail!("this host has refused it more memory ({error:#})")
    }

    fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        most: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let all = self.table_elements.saturating_add(desired.saturating_sub(current));
        let fits = all <= MAX_TABLE_ELEMENTS && most.is_none_or(|most| desired <= most);
        if fits {
            self.table_elements = all;
        }
        Ok(fits)
    }
}

impl Program {
    /// Compiles and links an image. The message of an [`Error::Usage`] is worded to follow the
    /// module's name.
    pub(crate) fn load(image: &Image, busy: &dyn Fn(&str)) -> Result<Self> {
        let refuse = |error: wasmtime::Error| Error::Usage(format!("cannot run here: {error:#}"));
        let mut config = Config::new();
        config.cranelift_nan_canonicalization(true).relaxed_simd_deterministic(true);
        config.wasm_multi_memory(false).wasm_memory64(false).max_wasm_stack(STACK_BYTES);
        let engine = Engine::new(&config).map_err(refuse)?;
        let mut settings = DefaultHasher::new();
        engine.precompile_compatibility_hash().hash(&mut settings);
        let code = cached(&format!("{:016x}.cwasm", settings.finish()), &image.module, || {
            busy("compiling it");
            engine.precompile_module(&image.module).map_err(refuse)
        })?;
        // SAFETY: these are bytes that `precompile_module` made, just now or for the cache. That lies in a directory of
        // this user's alone, and its checksum was right.
        #[expect(unsafe_code, reason = "native code cannot be validated")]
        let module = unsafe { Module::deserialize(&engine, &code) }.map_err(refuse)?;
        check_exports(&module, image.memory_bytes)?;
        let linked = link(&module)?.instantiate_pre(&module).map_err(refuse)?;
        Ok(Self { linked, memory_bytes: image.memory_bytes })
    }

    pub(crate) fn imports(&self, dialect: Dialect) -> bool {
        self.linked
            .module()
            .imports()
            .any(|import| Dialect::named(import.module()) == Some(dialect))
    }

    pub(crate) fn instantiate(&self, host: Host) -> Result<Instance> {
        let limit =
            Limit { memory_bytes: self.memory_bytes, was_reached: false, table_elements: 0 };
        let state = State { host, limit, memory: None, interrupt: None, saved: None };
        let mut store = Store::new(self.linked.module().engine(), state);
        store.limiter(|state| &mut state.limit);
        let instance =
            self.linked.instantiate(&mut store).map_err(|error| failed("start", &error))?;
        let memory =
            instance.get_memory(&mut store, "memory").expect("the exports were checked at loading");
        store.data_mut().memory = Some(memory);
        Ok(Instance { store, instance, memory })
    }
}

fn failed(what: &str, error: &wasmtime::Error) -> Error {
    Error::Halted(format!("cannot {what} the guest: {}", error.root_cause()))
}

fn check_exports(module: &Module, memory_bytes: u64) -> Result<()> {
    let is_plain = |start: &FuncType| start.params().len() + start.results().len() == 0;
    let why = match (module.get_export("_start"), module.get_export("memory")) {
        (Some(ExternType::Func(start)), Some(ExternType::Memory(memory))) if is_plain(&start) => {
            let needed = memory.minimum() * PAGE_BYTES;
            if needed <= memory_bytes {
                return Ok(());
            }
            format!("needs {} MiB of memory to start; raise --memory-mib", needed.div_ceil(1 << 20))
        }
        _ => {
            "is not a WASI command: it must export a function `_start` and its `memory`".to_owned()
        }
    };
    Err(Error::Usage(why))
}

fn link(module: &Module) -> Result<Linker<State>> {
    let (mut linker, mut lacking) = (Linker::new(module.engine()), Vec::new());
    linker.allow_shadowing(true);
    for import in module.imports() {
        let (from, name) = (import.module(), import.name());
        let function = Function::ALL.iter().find(|function| function.name() == name);
        let (Some(dialect), Some(&function)) = (Dialect::named(from), function) else {
            lacking.push(format!("{}::{}", from.escape_debug(), name.escape_debug()));
            continue;
        };
        define(&mut linker, from, dialect, function);
    }
    if lacking.is_empty() {
        return Ok(linker);
    }
    let more = if lacking.len() > 8 { " and more" } else { "" };
    lacking.truncate(8);
    Err(Error::Usage(format!(
        "imports {}{more}; a guest can import only the functions of wasi_snapshot_preview1 and wasi_unstable",
        lacking.join(", ")
    )))
}

/// Defines a function with static types, so that wasmtime converts and checks no values at a call.
fn define(linker: &mut Linker<State>, module: &str, dialect: Dialect, function: Function) {
    macro_rules! width {
        (i) => {
            u32
        };
        (I) => {
            u64
        };
    }
    macro_rules! by_parameters {
        ($([$($arg:ident: $width:ident),*])+) => {
            match function.parameters() {
                $(concat!($(stringify!($width)),*) => linker.func_wrap(
                    module,
                    function.name(),
                    move |caller: Caller<'_, State>, $($arg: width!($width)),*| {
                        call(caller, dialect, function, &mut [$(u64::from($arg)),*])
                    },
                ),)+
                other => unreachable!("no function has the parameters {other}"),
            }
        };
    }

    let defined = if function == Function::ProcExit {
        linker.func_wrap(module, function.name(), move |caller: Caller<'_, State>, code: u32| {
            call(caller, dialect, function, &mut [code.into()]).map(drop)
        })
    } else {
        by_parameters! {
            []
            [a: i]
            [a: i, b: i]
            [a: i, b: I]
            [a: i, b: i, c: i]
            [a: i, b: I, c: i]
            [a: i, b: I, c: I]
            [a: i, b: i, c: i, d: i]
            [a: i, b: I, c: i, d: i]
            [a: i, b: I, c: I, d: i]
            [a: i, b: i, c: i, d: i, e: i]
            [a: i, b: i, c: i, d: I, e: i]
            [a: i, b: i, c: i, d: i, e: i, f: i]
            [a: i, b: i, c: i, d: i, e: i, f: i, g: i]
            [a: i, b: i, c: i, d: i, e: I, f: I, g: i]
            [a: i, b: i, c: i, d: i, e: i, f: I, g: I, h: i, j: i]
        }
    };
    defined.expect("a name may be defined twice");
}

fn call(
    mut caller: Caller<'_, State>,
    dialect: Dialect,
    function: Function,
    args: &mut [u64],
) -> wasmtime::Result<i32> {
    let Some(memory) = caller.data().memory else {
        wasmtime::bail!("the module calls WASI before `_start`")
    };
    if let Some((scratch, interrupted)) = caller.data_mut().saved.take() {
        asyncify(caller.get_export("asyncify_stop_rewind"), &mut caller, &[])?;
        memory.write(&mut caller, 0, &scratch)?;
        args.copy_from_slice(&interrupted);
    }
    let (bytes, state) = memory.data_and_store_mut(&mut caller);
    match state.host.call(dialect, function, args, bytes) {
        Ok(errno) => Ok(errno as i32),
        Err(Interrupt::Snapshot) => {
            state.saved = Some((write_scratch(bytes, &[]), args.to_vec()));
            asyncify(caller.get_export("asyncify_start_unwind"), &mut caller, &[Val::I32(0)])?;
            Ok(0)
        }
        Err(interrupt) => {
            state.interrupt = Some(interrupt);
            wasmtime::bail!("interrupted")
        }
    }
}

fn asyncify(
    export: Option<Extern>,
    store: impl AsContextMut,
    args: &[Val],
) -> wasmtime::Result<()> {
    let Some(function) = export.and_then(Extern::into_func) else {
        wasmtime::bail!("the module was not rewritten for snapshots")
    };
    function.call(store, args, &mut [])
}

/// Writes `stack` into the scratch area, and returns the area's previous contents.
fn write_scratch(memory: &mut [u8], stack: &[u8]) -> Vec<u8> {
    let scratch = memory[..SCRATCH_BYTES.min(memory.len())].to_vec();
    let top = SCRATCH_HEADER_BYTES + stack.len();
    memory[..4].copy_from_slice(&(top as u32).to_le_bytes());
    memory[4..8].copy_from_slice(&(scratch.len() as u32).to_le_bytes());
    memory[SCRATCH_HEADER_BYTES..top].copy_from_slice(stack);
    scratch
}

impl Instance {
    /// Runs the guest from its start, or from where it was frozen. After [`Interrupt::Snapshot`] it is frozen again.
    pub(crate) fn run(&mut self, frozen: Option<Frozen>) -> Result<(Interrupt, Option<Frozen>)> {
        if let Some(frozen) = frozen {
            self.thaw(frozen).map_err(|error| failed("resume", &error))?;
        }
        let start = self.instance.get_typed_func::<(), ()>(&mut self.store, "_start");
        let result = start.expect("the exports were checked at loading").call(&mut self.store, ());
        let state = self.store.data_mut();
        if let Some((scratch, args)) = state.saved.take() {
            let frozen = result.and_then(|()| self.freeze(&scratch, args));
            return Ok((
                Interrupt::Snapshot,
                Some(frozen.map_err(|error| failed("take a snapshot of", &error))?),
            ));
        }
        let interrupt = match (state.interrupt.take(), result) {
            (Some(interrupt), _) => interrupt,
            (None, Ok(())) => Interrupt::Ended(Ending::Exited(0)),
            (None, Err(error)) => {
                Interrupt::Ended(Ending::Trapped(describe(&error, &state.limit)?))
            }
        };
        Ok((interrupt, None))
    }

    pub(crate) fn parts(&mut self) -> (&mut Host, &mut [u8]) {
        let (memory, state) = self.memory.data_and_store_mut(&mut self.store);
        (&mut state.host, memory)
    }

    fn globals(&mut self) -> Vec<Global> {
        let named = |index| self.instance.get_global(&mut self.store, &format!("{GLOBAL}{index}"));
        let mut globals: Vec<_> = (0..).map_while(named).collect();
        globals.retain(|global| global.ty(&self.store).mutability().is_var());
        globals
    }

    fn freeze(&mut self, scratch: &[u8], args: Vec<u64>) -> wasmtime::Result<Frozen> {
        asyncify(
            self.instance.get_export(&mut self.store, "asyncify_stop_unwind"),
            &mut self.store,
            &[],
        )?;
        let mut globals = Vec::new();
        for global in self.globals() {
            globals.push(match global.get(&mut self.store) {
                Val::I32(bits) => u128::from(bits as u32),
                Val::I64(bits) => u128::from(bits as u64),
                Val::F32(bits) => bits.into(),
                Val::F64(bits) => bits.into(),
                Val::V128(bits) => bits.as_u128(),
                _ => wasmtime::bail!("a global holds a reference"),
            });
        }
        let memory = self.memory.data_mut(&mut self.store);
        let top =
            u32::from_le_bytes(*memory.first_chunk().expect("the memory holds the scratch area"))
                as usize;
        let stack = Bytes::copy_from_slice(&memory[SCRATCH_HEADER_BYTES..top]);
        memory[..scratch.len()].copy_from_slice(scratch);
        Ok(Frozen { memory: Bytes::copy_from_slice(memory), globals, stack, args })
    }

    fn thaw(&mut self, Frozen { memory, globals, stack, args }: Frozen) -> wasmtime::Result<()> {
        let lacking = memory.len().saturating_sub(self.memory.data_size(&self.store)) as u64;
        self.memory.grow(&mut self.store, lacking / PAGE_BYTES)?;
        self.memory.write(&mut self.store, 0, &memory)?;
        for (global, bits) in self.globals().into_iter().zip(globals) {
            let value = match global.get(&mut self.store) {
                Val::I32(_) => Val::I32(bits as i32),
                Val::I64(_) => Val::I64(bits as i64),
                Val::F32(_) => Val::F32(bits as u32),
                Val::F64(_) => Val::F64(bits as u64),
                _ => Val::V128(bits.into()),
            };
            global.set(&mut self.store, value)?;
        }
        let (memory, state) = self.memory.data_and_store_mut(&mut self.store);
        state.saved = Some((write_scratch(memory, &stack), args));
        let start_rewind = self.instance.get_export(&mut self.store, "asyncify_start_rewind");
        asyncify(start_rewind, &mut self.store, &[Val::I32(0)])
    }
}

/// Describes a trap with its innermost functions. Any other error is the host's, not the guest's.
fn describe(error: &wasmtime::Error, limit: &Limit) -> Result<String> {
    let trap = error.downcast_ref::<Trap>().ok_or_else(|| failed("run", error))?.to_string();
    let mut text = trap.trim_start_matches("wasm trap: ").to_owned();
    let frames = error.downcast_ref::<WasmBacktrace>().map_or(&[][..], WasmBacktrace::frames);
    for (frame, prefix) in frames.iter().zip([", in", ", from", ", from", ", from"]) {
        let name = frame.func_name().map(|name| name.escape_debug().take(80).collect::<String>());
        text += &format!(
            "{prefix} {}",
            name.unwrap_or_else(|| format!("function {}", frame.func_index()))
        );
    }
    if limit.was_reached {
        text += &format!(
            "; it had been refused more than {} MiB of memory (--memory-mib)",
            limit.memory_bytes >> 20
        );
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use wasm_encoder::{
        CodeSection, EntityType, ExportKind, ExportSection, FunctionSection, ImportSection,
        MemorySection, MemoryType, TypeSection, ValType,
    };

    use super::*;

    /// The result of `memory.grow` in a guest of one page, on a host that has room for four.
    fn grow(pages: i32, maximum: Option<u64>, limit_pages: u64) -> Result<i32> {
        let mut types = TypeSection::new();
        types.ty().function([], [ValType::I32]);
        let memory = MemoryType {
            minimum: 1,
            maximum,
            memory64: false,
            shared: false,
            page_size_log2: None,
        };
        let mut body = wasm_encoder::Function::new([]);
        body.instructions().i32_const(pages).memory_grow(0).end();
        let mut encoded = wasm_encoder::Module::new();
        encoded.section(&types).section(FunctionSection::new().function(0));
        encoded.section(MemorySection::new().memory(memory));
        encoded.section(ExportSection::new().export("grow", ExportKind::Func, 0));
        encoded.section(CodeSection::new().function(&body));

        let mut config = Config::new();
        config.memory_reservation(4 * PAGE_BYTES).memory_may_move(false);
        let engine = Engine::new(&config).unwrap();
        let module = Module::from_binary(&engine, &encoded.finish()).unwrap();
        let memory_bytes = limit_pages * PAGE_BYTES;
        let mut store =
            Store::new(&engine, Limit { memory_bytes, was_reached: false, table_elements: 0 });
        store.limiter(|limit| limit);

        let instance = wasmtime::Instance::new(&mut store, &module, &[]).unwrap();
        let grow = instance.get_typed_func(&mut store, "grow").unwrap();
        grow.call(&mut store, ()).map_err(|error| describe(&error, store.data()).unwrap_err())
    }

    #[test]
    fn a_guest_sees_only_the_refusals_of_memory_that_every_host_repeats() {
        assert_eq!(grow(3, None, 16).unwrap(), 1);
        for (pages, maximum, limit_pages) in [(3, None, 2), (3, Some(2), 16), (-1, None, 1 << 16)] {
            assert_eq!(grow(pages, maximum, limit_pages).unwrap(), -1);
        }
        let halt = grow(8, None, 16).unwrap_err().to_string();
        assert!(halt.contains("this host has refused it more memory"), "{halt}");
    }

    #[test]
    fn a_module_that_imports_every_function_links() {
        let (mut types, mut imports) = (TypeSection::new(), ImportSection::new());
        for (function, index) in Function::ALL.iter().zip(0..) {
            let value_type = |width| if width == b'I' { ValType::I64 } else { ValType::I32 };
            let result = (*function != Function::ProcExit).then_some(ValType::I32);
            types.ty().function(function.parameters().bytes().map(value_type), result);
            imports.import("wasi_snapshot_preview1", function.name(), EntityType::Function(index));
        }
        let mut encoded = wasm_encoder::Module::new();
        encoded.section(&types).section(&imports);

        let module = Module::from_binary(&Engine::default(), &encoded.finish()).unwrap();
        link(&module).unwrap().instantiate_pre(&module).unwrap();
    }
}
