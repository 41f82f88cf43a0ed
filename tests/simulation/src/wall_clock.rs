//! The wall clock of the operating system, in virtual time.
//!
//! Clients send their wall clock with a run, so the real one would change the packets of a seed.
//! As in `entropy`, the standard library takes the executable's function for that of the C library.

#![allow(unsafe_code, reason = "the C library's function has a C signature")]

use std::cell::Cell;
use std::ffi::{c_char, c_int, c_long, c_void};
use std::sync::LazyLock;

use crate::context::unix_ms;

const CLOCK_REALTIME: c_int = 0;

/// Makes `dlsym` skip the executable's own definition.
const RTLD_NEXT: *mut c_void = std::ptr::without_provenance_mut(usize::MAX);

/// `struct timespec` on a 64-bit system: seconds and nanoseconds.
type Timespec = [c_long; 2];

type ClockGettime = unsafe extern "C" fn(c_int, *mut Timespec) -> c_int;

unsafe extern "C" {
    /// Declared with the type of the one function that is looked up.
    fn dlsym(handle: *mut c_void, name: *const c_char) -> Option<ClockGettime>;
}

static REAL: LazyLock<ClockGettime> = LazyLock::new(|| {
    // SAFETY: the name ends with a zero, and the function has this type.
    let found = unsafe { dlsym(RTLD_NEXT, c"clock_gettime".as_ptr()) };
    found.expect("the C library has it")
});

thread_local! {
    /// True in the thread of a simulation.
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

/// Makes `SystemTime::now` follow the virtual time in this thread.
pub(crate) fn simulate() {
    IS_SIMULATED.set(true);
}

/// Stands in for the function of the C library.
///
/// # Safety
///
/// `time` can be written to.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: c_int, time: *mut Timespec) -> c_int {
    if clock != CLOCK_REALTIME || !IS_SIMULATED.get() {
        // SAFETY: it has the same contract.
        return unsafe { REAL(clock, time) };
    }
    let ms = unix_ms() as c_long;
    // SAFETY: the caller promises the room.
    unsafe { time.write([ms / 1_000, ms % 1_000 * 1_000_000]) };
    0
}
