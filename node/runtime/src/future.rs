//! Puts large futures on the heap without copying them.

use std::pin::Pin;

/// Like `Box::pin(make())`, but allocates first, so that the compiler can build the future in place. `Box::pin` copies
/// the whole future from the stack, although only its arguments are initialized before the first poll.
#[inline]
pub fn boxed<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    let place = Box::new_uninit();
    Box::into_pin(Box::write(place, make()))
}
