//! The program's allocator: mimalloc, without its slower path for alignment where that is not needed.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_void;

use mimalloc::MiMalloc;

/// Every block of mimalloc is aligned at least this much.
const NATURAL_ALIGNMENT: usize = 8;

// SAFETY: these are the signatures in mimalloc.h, and any thread may call the functions at any time.
#[expect(unsafe_code, reason = "the mimalloc crate does not wrap these functions")]
unsafe extern "C" {
    /// With `force`, returns free memory to the kernel without the usual delay.
    pub safe fn mi_collect(force: bool);
    safe fn mi_malloc(size: usize) -> *mut c_void;
}

pub struct Allocator;

// SAFETY: all blocks are mimalloc's, which frees and resizes them whichever of its functions allocated them.
#[expect(unsafe_code, reason = "the mimalloc crate asks for alignment in every call")]
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= NATURAL_ALIGNMENT {
            return mi_malloc(layout.size()).cast();
        }
        // SAFETY: the caller's guarantees are passed on, here and below.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as above.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}
