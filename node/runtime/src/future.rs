//! Boxing of large futures.

use std::pin::Pin;

/// Like `Box::pin(make())`, which builds the future on the stack and then copies all of it. This allocates first, so
/// that the compiler can write only the initialized part, and in place.
#[inline(always)]
pub fn boxed<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    let place = Box::new_uninit();
    Box::into_pin(Box::write(place, make()))
}
