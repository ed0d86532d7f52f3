//! Packs series that come one by one, with all their labels.

use proto::labels::{LABELS_MAX, check_canonical, split_label};
use proto::{HashKey, LabelsError, SeriesId, TenantName};

use super::{GroupBuilder, PackedPairs, PackedSeries};
use crate::head::table::{Table, spread};
use crate::series::ChunkView;

/// Makes [`PackedSeries`]. Those of a tenant should follow each other: each change begins a group.
#[derive(Debug, Default)]
pub struct SeriesPacker {
    packed: PackedSeries,
    /// Numbers of the pairs, by their bytes.
    known: Table,
    group: Option<(TenantName, GroupBuilder)>,
}

impl SeriesPacker {
    /// Adds a series. Each label is checked only the first time that it occurs.
    ///
    /// # Errors
    /// The labels are not canonical. The packer is then of no further use.
    pub fn add<'c>(
        &mut self,
        tenant: &TenantName,
        id: SeriesId,
        mut labels: &[u8],
        chunks: impl Iterator<Item = ChunkView<'c>>,
    ) -> Result<(), LabelsError> {
        if let Some((other, group)) = self.group.take_if(|(own, _)| own != tenant) {
            self.packed.push_group(other, group);
        }
        let (_, group) =
            self.group.get_or_insert_with(|| (tenant.clone(), GroupBuilder::default()));
        let mut last_name: &[u8] = &[];
        let mut count = 0;
        while !labels.is_empty() {
            let label = split_label(labels).filter(|([name, _], _)| last_name < *name);
            let ([name, _], rest) = label.ok_or(LabelsError::Encoding)?;
            let pair = &labels[..labels.len() - rest.len()];
            let pairs = &mut self.packed.pairs;
            let near = group.number_near().filter(|near| pairs.bytes_of(*near) == pair);
            group.push_number(near.map_or_else(|| number_of(pair, pairs, &mut self.known), Ok)?);
            (last_name, labels) = (name, rest);
            count += 1;
        }
        if count > LABELS_MAX {
            return Err(LabelsError::TooMany(count));
        }
        chunks.for_each(|chunk| group.push_chunk(chunk));
        group.push_series(id);
        Ok(())
    }

    /// Makes room for so many more bytes of chunks in the group of the last series.
    pub fn reserve(&mut self, bytes: usize) {
        self.group.iter_mut().for_each(|(_, group)| group.data.reserve(bytes));
    }

    /// All that was added, with chunks that are downsampled to this resolution; 0 for raw ones.
    pub fn finish_at(self, resolution_ms: i64) -> PackedSeries {
        let mut packed = self.finish();
        packed.set_resolution(resolution_ms);
        packed
    }

    pub fn finish(mut self) -> PackedSeries {
        if let Some((tenant, group)) = self.group {
            self.packed.push_group(tenant, group);
        }
        self.packed
    }
}

/// The number of a pair, which is checked and added if it is new.
fn number_of(pair: &[u8], pairs: &mut PackedPairs, known: &mut Table) -> Result<u32, LabelsError> {
    let hash = spread(HashKey::default().hash_bytes(pair));
    if let Some(number) = known.find(hash, |number| pairs.bytes_of(number) == pair) {
        return Ok(number);
    }
    check_canonical(pair)?;
    let number = pairs.push(pair);
    known.insert(hash, number);
    Ok(number)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proto::Labels;
    use proto::labels::put_label;

    use super::*;

    proptest! {
        #[test]
        fn exactly_the_canonical_label_sets_are_taken(
            pairs in vec(("[a-d]{0,1}", "[xé]{0,2}"), 0..4),
            damage in prop::option::of((any::<prop::sample::Index>(), any::<u8>())),
        ) {
            let mut bytes = Vec::new();
            for (name, value) in &pairs {
                put_label(&mut bytes, name.as_bytes(), value.as_bytes());
            }
            if let Some((at, byte)) = damage.filter(|_| !bytes.is_empty()) {
                *at.get_mut(&mut bytes) = byte;
            }
            let tenant = TenantName::new("a").unwrap();
            let mut packer = SeriesPacker::default();
            let before = Labels::from_pairs([("a", "x"), ("b", "x")]).unwrap();
            packer.add(&tenant, SeriesId(1), before.as_bytes(), [].into_iter()).unwrap();
            let added = packer.add(&tenant, SeriesId(2), &bytes, [].into_iter());
            let found = added.ok().and_then(|()| packer.finish().into_series().last());
            let expected = Labels::from_canonical(bytes.into()).ok();
            prop_assert_eq!(found.map(|series| series.labels), expected);
        }
    }
}
