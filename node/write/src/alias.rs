//! Aliases of series whose sender does not encode labels canonically.
//!
//! The hash of such a sender's raw label bytes is no series id. Once the labels have been parsed,
//! the pair (raw hash, real id) is kept here, so that the next request needs no parsing. The map is
//! bounded: when it is full, it is emptied.

use parking_lot::RwLock;
use proto::{FixedMap, SeriesId};

/// Most aliases in memory.
pub(crate) const ALIASES_MAX: usize = 1 << 20;

/// Bounded map from the hash of raw label bytes to the series id. Both are seeded per tenant, so
/// tenants cannot meet in it.
#[derive(Debug, Default)]
pub struct Aliases {
    map: RwLock<Maps>,
}

#[derive(Debug, Default)]
struct Maps {
    ids: FixedMap<SeriesId, SeriesId>,
    /// Only the keys that differ from their IDs.
    keys: FixedMap<SeriesId, SeriesId>,
}

impl Aliases {
    /// Replaces raw hashes by their real IDs and keys. IDs without an alias stay.
    pub(super) fn resolve_with_keys(&self, ids: &mut [SeriesId], keys: &mut [SeriesId]) {
        let map = self.map.read();
        if map.ids.is_empty() {
            return;
        }
        for (index, id) in ids.iter_mut().enumerate() {
            let Some(real) = map.ids.get(id) else { continue };
            if let Some(key) = keys.get_mut(index) {
                *key = *map.keys.get(id).unwrap_or(real);
            }
            *id = *real;
        }
    }

    /// Adds an alias.
    pub fn insert(&self, raw: SeriesId, real: SeriesId) {
        self.insert_with_key(raw, real, real);
    }

    pub(super) fn insert_with_key(&self, raw: SeriesId, real: SeriesId, key: SeriesId) {
        let mut map = self.map.write();
        if map.ids.len() >= ALIASES_MAX {
            *map = Maps::default();
        }
        map.ids.insert(raw, real);
        map.keys.extend((key != real).then_some((raw, key)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_aliases_are_resolved_and_others_left_alone() {
        let aliases = Aliases::default();
        aliases.insert(SeriesId(1), SeriesId(2));
        let mut ids = [SeriesId(1), SeriesId(3)];
        aliases.resolve_with_keys(&mut ids, &mut []);
        assert_eq!(ids, [SeriesId(2), SeriesId(3)]);
    }

    #[test]
    fn an_alias_also_gives_the_key() {
        let aliases = Aliases::default();
        aliases.insert(SeriesId(1), SeriesId(2));
        aliases.insert_with_key(SeriesId(3), SeriesId(4), SeriesId(5));
        let mut keys = [7, 8, 9].map(SeriesId);
        aliases.resolve_with_keys(&mut [1, 3, 6].map(SeriesId), &mut keys);
        assert_eq!(keys, [2, 5, 9].map(SeriesId));
    }
}
