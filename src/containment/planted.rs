//! Faults for tests. With `CORACLE_PLANTED_FAULTS` set, an object named `panic-in-PLACE`, `overflow-in-PLACE` or
//! `allocation-in-PLACE` causes that fault at that place. Optimised builds have none.

#[cfg(debug_assertions)]
pub fn fault(place: &str, name: &str) {
    use std::hint::black_box;
    use std::sync::LazyLock;
    static IS_ARMED: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("CORACLE_PLANTED_FAULTS").is_some());

    fn recurse(depth: u64) -> u64 {
        let frame = black_box([depth; 64]);
        if black_box(true) {
            recurse(depth + 1) + black_box(frame)[0]
        } else {
            0
        }
    }

    match name.strip_suffix(place).filter(|_| *IS_ARMED) {
        Some("panic-in-") => panic!("planted in {place}"),
        Some("overflow-in-") => drop(black_box(recurse(0).to_string())),
        Some("allocation-in-") => loop {
            std::mem::forget(black_box(vec![1_u8; 1 << 20]));
        },
        _ => {}
    }
}

#[cfg(not(debug_assertions))]
pub fn fault(_place: &str, _name: &str) {}

/// Before a test's own kill, which stands for a power cut: no work is to blame for it.
#[cfg(debug_assertions)]
pub fn clear_notes() {
    if let Some(record) = crate::notes::RECORD.get() {
        record.clear();
    }
}
