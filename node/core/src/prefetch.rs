//! Has memory brought to the processor's caches without waiting for it, so that many lines are on their way at once.

use std::sync::Arc;

/// Bytes of a line.
const LINE: usize = 64;

/// The line of an address. Any will do.
pub(crate) fn line(address: *const u8) {
    branches::prefetch_read_data::<u8, 0>(address);
}

/// The reference counts of something shared, which stand before it. Counting is atomic, so a copy of many would wait for
/// one after the other.
pub fn counts<T: ?Sized>(shared: &Arc<T>) {
    line(Arc::as_ptr(shared).cast::<u8>().wrapping_sub(2 * size_of::<usize>()));
}

/// Its counts, and all of it.
pub fn whole<T>(shared: &Arc<T>) {
    counts(shared);
    let start = Arc::as_ptr(shared).cast::<u8>();
    (0..size_of::<T>()).rev().step_by(LINE).for_each(|offset| line(start.wrapping_add(offset)));
}
