//! Settings of glibc's heap, whose defaults are for machines with much memory.
#![allow(unsafe_code)] // No crate in use wraps mallopt and malloc_trim.

/// Limits the number of arenas and returns free memory to the kernel early. Call before the first thread starts.
#[cfg(target_env = "gnu")]
pub fn configure() {
    /// glibc's default is eight per core, but a node's threads rarely allocate at the same time.
    const ARENAS_MAX: libc::c_int = 2;
    /// Free bytes to keep at the heap's end, and the smallest block with its own mapping. Setting them also keeps glibc
    /// from raising them to the largest block ever freed, for example an image layer.
    const THRESHOLD_BYTES: libc::c_int = 128 * 1024;
    // SAFETY: passes only numbers.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, ARENAS_MAX);
        libc::mallopt(libc::M_TRIM_THRESHOLD, THRESHOLD_BYTES);
        libc::mallopt(libc::M_MMAP_THRESHOLD, THRESHOLD_BYTES);
    }
}

/// Returns free memory to the kernel, including that in the middle of the heap.
#[cfg(target_env = "gnu")]
pub fn trim() {
    // SAFETY: passes only a number; glibc locks its arenas itself.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Other C libraries need no settings.
#[cfg(not(target_env = "gnu"))]
pub fn configure() {}

#[cfg(not(target_env = "gnu"))]
pub fn trim() {}
