//! Prefetching memory.

/// Loads the cache line of `place` without waiting for it. Only x86-64 has a stable intrinsic for
/// that; elsewhere appends are slower.
#[inline(always)]
pub(crate) fn prefetch<T>(place: &T) {
    prefetch_at(std::ptr::from_ref(place).cast());
}

#[inline(always)]
fn prefetch_at(place: *const u8) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: a prefetch changes nothing that a program can see and never faults, whatever the
        // address. Every x86-64 processor has the instruction.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(place.cast()) }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = place;
}

/// Loads the first cache lines of `items`. The processor finds further ones by itself.
#[inline(always)]
pub(crate) fn prefetch_all<T>(items: &[T]) {
    let start = items.as_ptr().cast::<u8>();
    for line in 0..size_of_val(items).div_ceil(64).min(4) {
        prefetch_at(start.wrapping_add(64 * line));
    }
}

/// Loads all cache lines of a struct.
#[inline(always)]
pub(crate) fn prefetch_whole<T>(place: &T) {
    let start = std::ptr::from_ref(place).cast::<u8>();
    for line in 0..size_of::<T>().div_ceil(64) {
        prefetch_at(start.wrapping_add(64 * line));
    }
}
