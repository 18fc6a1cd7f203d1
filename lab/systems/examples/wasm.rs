//! The lab as a WebAssembly module without imports.
//!
//! The page calls `lab_input(length)`, writes its commands as UTF-8 at the returned address, calls
//! `lab_call()`, and reads the returned number of bytes of JSON at `lab_output()`.
//! `lab_load()` takes the text of a course in the same way, and answers with an error or nothing.

#![allow(unsafe_code, reason = "exported functions need `no_mangle`; their names are unique")]

use std::cell::RefCell;

use synod_lab::{Course, Lab};
use synod_lab_systems::CATALOGUE;

thread_local! {
    static LAB: RefCell<Lab> = RefCell::new(Lab::new(synod_lab_systems::all()).with_catalogue(CATALOGUE));
    /// The request before `lab_call`, and the answer after it.
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Makes room for a request of `length` bytes, and returns its address.
#[unsafe(no_mangle)]
pub extern "C" fn lab_input(length: usize) -> *mut u8 {
    BUFFER.with_borrow_mut(|buffer| {
        *buffer = vec![0; length];
        buffer.as_mut_ptr()
    })
}

/// Runs the request, and returns the length of the answer.
#[unsafe(no_mangle)]
pub extern "C" fn lab_call() -> usize {
    BUFFER.with_borrow_mut(|buffer| {
        let answer = LAB.with_borrow_mut(|lab| lab.answer(&String::from_utf8_lossy(buffer)));
        *buffer = answer.to_string().into_bytes();
        buffer.len()
    })
}

/// Starts a new lab with the course in the request. Returns the length of the error, or 0.
#[unsafe(no_mangle)]
pub extern "C" fn lab_load() -> usize {
    BUFFER.with_borrow_mut(|buffer| {
        let systems = synod_lab_systems::all();
        let course = Course::parse(&String::from_utf8_lossy(buffer), &systems);
        let loaded = course
            .map(|course| LAB.set(Lab::with_course(systems, course).with_catalogue(CATALOGUE)));
        *buffer = loaded.err().map(|error| error.to_string()).unwrap_or_default().into_bytes();
        buffer.len()
    })
}

/// The address of the answer.
#[unsafe(no_mangle)]
pub extern "C" fn lab_output() -> *const u8 {
    BUFFER.with_borrow(Vec::as_ptr)
}
