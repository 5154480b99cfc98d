//! Hashes and seeded random numbers. They must never change: hosts of different versions compare
//! the hashes, and recorded seeds replay the numbers.

/// FNV-1a.
pub fn fnv1a(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// The `SplitMix64` finalizer, which hashes one number to another.
#[must_use]
pub fn mix64(number: u64) -> u64 {
    let hash = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// Advances the generator `SplitMix64` (G. Steele, D. Lea, C. Flood, OOPSLA 2014), and returns its
/// next number.
pub fn splitmix64(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mix64(*state)
}
