//! Fields of fixed length in packets.

/// The `N` bytes at the offset `at`. `None`: the packet is too short.
pub fn read<const N: usize>(packet: &[u8], at: usize) -> Option<[u8; N]> {
    packet.get(at..)?.first_chunk().copied()
}

/// Replaces the bytes at the offset `at`. `None`: the packet is too short, and unchanged.
#[must_use]
pub fn overwrite<const N: usize>(packet: &mut [u8], at: usize, field: [u8; N]) -> Option<()> {
    *packet.get_mut(at..)?.first_chunk_mut()? = field;
    Some(())
}
