//! Hash maps: with a fixed seed if the iteration order is visible, with a secret key if clients
//! choose the keys.

use std::hash::{BuildHasher, BuildHasherDefault, Hasher};
use std::sync::OnceLock;

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64_with_seed};

/// Hasher of [`FixedMap`]: xxh3-64 without a random key.
pub type FixedHasher = BuildHasherDefault<Xxh3Default>;

/// A hash map whose iteration order does not depend on the process. Its hasher has no secret key,
/// so callers must limit the number of keys that come from outside.
#[allow(clippy::disallowed_types)]
pub type FixedMap<K, V> = std::collections::HashMap<K, V, FixedHasher>;

/// A hash set whose iteration order does not depend on the process; see [`FixedMap`].
#[allow(clippy::disallowed_types)]
pub type FixedSet<K> = std::collections::HashSet<K, FixedHasher>;

/// A hash map for keys that clients choose: they cannot find keys that collide. Its iteration order
/// depends on the process, so sort the result of an iteration. The hash takes one multiplication
/// for each word, which is cheap for ids and short texts.
#[allow(clippy::disallowed_types)]
pub type KeyedMap<K, V> = std::collections::HashMap<K, V, HashKey>;

static PROCESS_KEY: OnceLock<HashKey> = OnceLock::new();

/// The secret key of a hash. The default is the key of the process.
#[derive(Clone, Copy, Debug)]
pub struct HashKey {
    start: u64,
    /// Odd, so that multiplication is reversible.
    factor: u64,
}

impl HashKey {
    fn of(seed: u64) -> HashKey {
        let factor = xxh3_64_with_seed(b"factor", seed) | 1;
        HashKey { start: xxh3_64_with_seed(b"start", seed), factor }
    }

    /// Sets the key of the process, once, before anything is hashed. The default key is the same in
    /// every process, which simulations need.
    pub fn set_for_process(seed: u64) {
        // A later seed must not change the hashes of maps that exist.
        let _ = PROCESS_KEY.set(HashKey::of(seed));
    }

    #[inline]
    pub fn hash_bytes(&self, bytes: &[u8]) -> u64 {
        xxh3_64_with_seed(bytes, self.start)
    }
}

impl Default for HashKey {
    #[inline]
    fn default() -> HashKey {
        *PROCESS_KEY.get_or_init(|| HashKey::of(0))
    }
}

impl BuildHasher for HashKey {
    type Hasher = KeyedHasher;

    #[inline]
    fn build_hasher(&self) -> KeyedHasher {
        KeyedHasher { state: self.start, factor: self.factor }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct KeyedHasher {
    state: u64,
    factor: u64,
}

impl KeyedHasher {
    #[inline]
    fn add(&mut self, word: u64) {
        let product = u128::from(self.state ^ word) * u128::from(self.factor);
        self.state = (product as u64) ^ (product >> 64) as u64;
    }
}

impl Hasher for KeyedHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        words.iter().for_each(|word| self.add(u64::from_le_bytes(*word)));
        if !rest.is_empty() {
            let mut last = [0; 8];
            last[..rest.len()].copy_from_slice(rest);
            // The length distinguishes texts with zeros at the end.
            last[7] = rest.len() as u8;
            self.add(u64::from_le_bytes(last));
        }
    }

    #[inline]
    fn write_u8(&mut self, value: u8) {
        self.add(u64::from(value));
    }

    #[inline]
    fn write_u32(&mut self, value: u32) {
        self.add(u64::from(value));
    }

    #[inline]
    fn write_u64(&mut self, value: u64) {
        self.add(value);
    }

    #[inline]
    fn write_usize(&mut self, value: usize) {
        self.add(value as u64);
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.state
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::hash::Hash;

    fn hash(value: impl Hash) -> u64 {
        HashKey::of(0).hash_one(value)
    }

    #[test]
    fn near_keys_differ_in_the_bits_that_maps_look_at() {
        let hashes = (0..2048u32).map(|i| hash([i, i / 3].as_slice()));
        let low: BTreeSet<u64> = hashes.clone().map(|hash| hash & 0xffff).collect();
        let high: BTreeSet<u64> = hashes.map(|hash| hash >> 48).collect();
        assert!(low.len() > 1900 && high.len() > 1900, "{} {}", low.len(), high.len());
        assert_ne!(hash("ab"), hash("ab\0"));
        assert_ne!(hash(""), hash("\0"));
    }

    /// Number of different hashes of the texts.
    fn count_hashes(texts: &[Vec<u8>], key: HashKey) -> usize {
        let mut hashes = BTreeSet::new();
        for text in texts {
            let mut hasher = key.build_hasher();
            hasher.write(text);
            hashes.insert(hasher.finish());
        }
        hashes.len()
    }

    /// With the key, an attacker finds any number of texts that collide.
    #[test]
    fn texts_that_collide_under_one_key_differ_under_another() {
        let known = HashKey::of(1);
        let secret = HashKey::of(2);
        let texts: Vec<Vec<u8>> = (0..1000)
            .map(|first| {
                let mut hasher = known.build_hasher();
                hasher.write_u64(first);
                [first.to_le_bytes(), hasher.finish().to_le_bytes()].concat()
            })
            .collect();
        assert_eq!(count_hashes(&texts, known), 1);
        assert_eq!(count_hashes(&texts, secret), 1000);
        let long = [7; 300];
        assert_ne!(known.hash_bytes(&long), secret.hash_bytes(&long));
    }
}
