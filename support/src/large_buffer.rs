//! Vectors whose memory goes back to the system when they are dropped, as those of a snapshot must.
//!
//! glibc maps a large allocation by itself only until one was freed. It then raises its threshold,
//! up to 32 MiB (`mallopt(3)`), and keeps such memory in the arena of each thread that used it. A
//! node would grow with each thread that makes a snapshot. An allocation above that limit is always
//! mapped, and the pages that are not touched cost nothing.

/// Smaller buffers are not worth a mapping.
const LARGE_BYTES_MIN: usize = 1 << 20;

/// A size that glibc always maps.
const MAPPED_BYTES: usize = 33 << 20;

/// Returns an empty vector with room for at least `count` items.
pub fn with_capacity<T>(count: usize) -> Vec<T> {
    match count.saturating_mul(size_of::<T>()) {
        ..LARGE_BYTES_MIN => Vec::with_capacity(count),
        _ => Vec::with_capacity(count.max(MAPPED_BYTES / size_of::<T>())),
    }
}
