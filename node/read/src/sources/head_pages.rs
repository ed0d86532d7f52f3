//! Lists the labels of a head's series in small pages. A page stores each label pair once.

use bytes::Bytes;
use proto::rpc::{HeadGroup, HeadPage, HeadPosition};
use proto::tombstones::{DeletedTimes, label_texts};
use proto::{KeyedMap, Matcher};
use storage::Selection;
use storage::erase::TenantTombstones;
use storage::head::{Head, ScanPosition, ScannedSeries};

const PAGE_BYTES: usize = 1 << 20;
/// Memory per series, and overhead per label or group.
const SERIES_BYTES: usize = 24;
const ENTRY_BYTES: usize = 128;

#[derive(Default)]
struct PageBuilder {
    page: HeadPage,
    numbers: KeyedMap<Bytes, u32>,
    bytes: usize,
}

impl PageBuilder {
    fn add(&mut self, series: ScannedSeries<'_>) {
        let tenant = series.tenant.as_str();
        let last = self.page.groups.pop_if(|group| group.tenant == tenant);
        let mut group = last.unwrap_or_else(|| {
            self.bytes += ENTRY_BYTES + tenant.len();
            let ScannedSeries { min_ms, max_ms, .. } = series;
            HeadGroup { tenant: tenant.to_owned(), min_ms, max_ms, ..HeadGroup::default() }
        });
        group.ids.extend([series.id.0 as u64, (series.id.0 >> 64) as u64]);
        group.chunks.push(series.chunks);
        // Neighbours share most labels, so first try the previous series' label at this position.
        let previous = group.lengths.last().map_or(0, |length| *length as usize);
        for pair in series.pairs {
            let near = group.pairs.get(group.pairs.len() - previous).copied();
            let near = near.filter(|near| self.page.pairs[*near as usize] == **pair);
            group.pairs.push(near.unwrap_or_else(|| self.number_of(pair)));
        }
        group.lengths.push(series.pairs.len() as u32);
        group.min_ms = group.min_ms.min(series.min_ms);
        group.max_ms = group.max_ms.max(series.max_ms);
        self.page.groups.push(group);
        self.bytes += SERIES_BYTES + series.pairs.len() * size_of::<u32>();
    }

    fn number_of(&mut self, pair: &[u8]) -> u32 {
        if let Some(number) = self.numbers.get(pair) {
            return *number;
        }
        let number = self.page.pairs.len() as u32;
        let pair = Bytes::copy_from_slice(pair);
        self.bytes += ENTRY_BYTES + pair.len();
        self.numbers.insert(pair.clone(), number);
        self.page.pairs.push(pair);
        number
    }
}

/// The page that begins at `from`, with the series of the tenants that match. It lacks the series
/// whose samples in the head are all deleted.
pub(crate) fn page_of(
    head: &Head,
    tenants: &[Matcher],
    tombstones: &TenantTombstones,
    from: &HeadPosition,
) -> HeadPage {
    let selection = Selection { tenants: tenants.to_vec(), ..Selection::default() };
    let HeadPosition { partition, tenant, slot } = from.clone();
    let mut builder = PageBuilder::default();
    let next = head.scan(&selection, &ScanPosition { partition, tenant, slot }, &mut |series| {
        let labels = series.pairs.iter().flat_map(|pair| label_texts(pair));
        let deleted =
            tombstones.get(series.tenant).map(|own| DeletedTimes::from_iter(own.covering(labels)));
        if !deleted.is_some_and(|deleted| deleted.covers(series.min_ms, series.max_ms)) {
            builder.add(series);
        }
        builder.bytes < PAGE_BYTES
    });
    let next = next.map(|ScanPosition { partition, tenant, slot }| HeadPosition {
        partition,
        tenant,
        slot,
    });
    HeadPage { next, ..builder.page }
}
