//! The cached copy of the applied state. Each rule group and each placement has a key of its own,
//! so that an entry writes only those that it changes.

use std::io;
use std::sync::Arc;

use super::snapshot::Applied;
use crate::kv::{KeyValue, Op};
use crate::state::{ByRing, ClusterState, GroupKey, Placement, Rules, StoredGroup};

/// Key of the image without its groups and placements.
const IMAGE_KEY: &[u8] = b"raft/applied";
const GROUP_PREFIX: &[u8] = b"raft/groups/";
const PLACEMENT_PREFIX: &[u8] = b"raft/placements/";

fn key_of(group: &GroupKey) -> Vec<u8> {
    [GROUP_PREFIX, &group.hash().to_be_bytes()].concat()
}

fn placement_key(ring: &str, tenant: &str) -> Vec<u8> {
    // A tenant's name has no slash.
    [PLACEMENT_PREFIX, tenant.as_bytes(), b"/", ring.as_bytes()].concat()
}

/// The cached state, if there is one that can be read.
pub(super) fn read(kv: &dyn KeyValue) -> Option<Applied> {
    try_read(kv).unwrap_or_else(|error| {
        tracing::warn!(%error, "the cached cluster state is rebuilt");
        None
    })
}

fn try_read(kv: &dyn KeyValue) -> io::Result<Option<Applied>> {
    let Some(image) = kv.get(IMAGE_KEY)? else { return Ok(None) };
    let mut applied = Applied::decode(&image)?;
    let state = Arc::make_mut(&mut applied.state);
    for (_, value) in kv.scan_prefix(GROUP_PREFIX)? {
        let (key, group) = serde_json::from_slice(&value)?;
        state.rules.insert(key, group);
    }
    let placements = Arc::make_mut(&mut state.placements.by_ring);
    for (_, value) in kv.scan_prefix(PLACEMENT_PREFIX)? {
        let (ring, tenant, placement) = serde_json::from_slice(&value)?;
        placements.entry(ring).or_default().insert(tenant, placement);
    }
    Ok(Some(applied))
}

/// Replaces the cached state, all or nothing. `cached` is that state, if it is known.
pub(super) fn write(
    kv: &dyn KeyValue,
    cached: Option<&ClusterState>,
    next: &Applied,
) -> io::Result<()> {
    let mut ops = Vec::new();
    if cached.is_none() {
        for prefix in [GROUP_PREFIX, PLACEMENT_PREFIX] {
            ops.extend(kv.scan_prefix(prefix)?.into_iter().map(|(key, _)| Op::Delete(key)));
        }
    }
    let none = ClusterState::default();
    let cached = cached.unwrap_or(&none);
    ops.append(&mut placement_ops(&cached.placements.by_ring, &next.state.placements.by_ring)?);
    let old = &cached.rules;
    let new = &next.state.rules;
    ops.extend(differing(old, new).map(|(key, _)| Op::Delete(key_of(&key))));
    for (key, group) in differing(new, old) {
        ops.push(Op::Put(key_of(&key), serde_json::to_vec(&(&key, group))?));
    }
    let mut image = next.clone();
    if !new.tenants.is_empty() || !next.state.placements.by_ring.is_empty() {
        let state = Arc::make_mut(&mut image.state);
        state.rules.tenants.clear();
        state.placements.by_ring = Arc::default();
    }
    ops.push(Op::Put(IMAGE_KEY.to_vec(), image.encode()?));
    kv.apply_batch(ops)
}

fn placement_ops(old: &Arc<ByRing>, new: &Arc<ByRing>) -> io::Result<Vec<Op>> {
    let mut ops = Vec::new();
    if Arc::ptr_eq(old, new) {
        return Ok(ops);
    }
    for (ring, tenant, _) in differing_placements(old, new) {
        ops.push(Op::Delete(placement_key(ring, tenant)));
    }
    for entry @ (ring, tenant, _) in differing_placements(new, old) {
        ops.push(Op::Put(placement_key(ring, tenant), serde_json::to_vec(&entry)?));
    }
    Ok(ops)
}

/// The placements of `these` that `others` lack, or have in another version.
fn differing_placements<'a>(
    these: &'a ByRing,
    others: &'a ByRing,
) -> impl Iterator<Item = (&'a String, &'a String, &'a Arc<Placement>)> {
    these.iter().flat_map(move |(ring, tenants)| {
        let all = tenants.iter().map(move |(tenant, placement)| (ring, tenant, placement));
        all.filter(move |(_, tenant, placement)| {
            others.get(ring).and_then(|tenants| tenants.get(*tenant)) != Some(placement)
        })
    })
}

/// The groups of `these` that `others` lack, or have in another version.
fn differing<'a>(
    these: &'a Rules,
    others: &'a Rules,
) -> impl Iterator<Item = (GroupKey, &'a StoredGroup)> {
    let changed =
        these.tenants.iter().filter(|(tenant, own)| others.tenants.get(*tenant) != Some(own));
    let groups = changed.flat_map(|(tenant, _)| these.of(tenant));
    groups.filter(|(key, group)| others.get(key) != Some(group))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::MemoryStore;
    use crate::state::Command;

    #[test]
    fn the_cache_follows_the_groups_and_the_image_stays_small() {
        let kv = MemoryStore::default();
        let mut applied = Applied::default();
        for step in 0..60_u64 {
            let before = applied.state.clone();
            let tenant = format!("t{}", step % 2);
            let (namespace, name) = ("n".to_owned(), (step % 7).to_string());
            let command = match step % 5 {
                4 => Command::RemoveRules { tenant, namespace, name: Some(name) },
                _ => Command::SetRuleGroup {
                    key: GroupKey { tenant, namespace, name },
                    packed: step.to_string().repeat(1_000).into(),
                    groups_max: 100,
                    time_ms: 0,
                },
            };
            Arc::make_mut(&mut applied.state).apply(step, &command);
            write(&kv, (step % 9 != 4).then_some(&*before), &applied).unwrap();
            assert_eq!(read(&kv).as_ref(), Some(&applied), "step {step}");
            assert!(kv.get(IMAGE_KEY).unwrap().unwrap().len() < 1_000);
        }
    }

    #[test]
    fn the_cache_follows_the_placements_and_the_image_stays_small() {
        let kv = MemoryStore::default();
        let mut applied = Applied::default();
        for step in 1..20 {
            let before = applied.state.clone();
            let tenants = (0..50).filter(|tenant| tenant % step != 1).map(|tenant| {
                let placement = serde_json::json!({
                    "nodes": [1, 2, 3], "former": {"4": tenant * step % 3}, "bucket_until_ms": 0,
                    "since": 1, "since_ms": 0, "load": 0,
                });
                (format!("t{tenant}"), serde_json::from_value(placement).unwrap())
            });
            let by_ring = ByRing::from([(format!("ring/{}", step / 10), tenants.collect())]);
            Arc::make_mut(&mut applied.state).placements.by_ring = Arc::new(by_ring);
            write(&kv, (step % 9 != 4).then_some(&*before), &applied).unwrap();
            assert_eq!(read(&kv).as_ref(), Some(&applied), "step {step}");
            assert!(kv.get(IMAGE_KEY).unwrap().unwrap().len() < 1_000);
        }
    }
}
