//! The cached copy of the applied state. Each rule group has a key of its own, so that an entry
//! writes only the groups that it changes.

use std::io;
use std::sync::Arc;

use super::snapshot::Applied;
use crate::kv::{KeyValue, Op};
use crate::state::{GroupKey, Rules, StoredGroup};

/// Key of the image without its groups.
const IMAGE_KEY: &[u8] = b"raft/applied";
const GROUP_PREFIX: &[u8] = b"raft/groups/";

fn key_of(group: &GroupKey) -> Vec<u8> {
    [GROUP_PREFIX, &group.hash().to_be_bytes()].concat()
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
    let rules = &mut Arc::make_mut(&mut applied.state).rules;
    for (_, value) in kv.scan_prefix(GROUP_PREFIX)? {
        let (key, group) = serde_json::from_slice(&value)?;
        rules.insert(key, group);
    }
    Ok(Some(applied))
}

/// Replaces the cached state, all or nothing. `cached` has its rules, if they are known.
pub(super) fn write(kv: &dyn KeyValue, cached: Option<&Rules>, next: &Applied) -> io::Result<()> {
    let mut ops = Vec::new();
    if cached.is_none() {
        ops.extend(kv.scan_prefix(GROUP_PREFIX)?.into_iter().map(|(key, _)| Op::Delete(key)));
    }
    let none = Rules::default();
    let old = cached.unwrap_or(&none);
    let new = &next.state.rules;
    ops.extend(differing(old, new).map(|(key, _)| Op::Delete(key_of(&key))));
    for (key, group) in differing(new, old) {
        ops.push(Op::Put(key_of(&key), serde_json::to_vec(&(&key, group))?));
    }
    let mut image = next.clone();
    if !new.tenants.is_empty() {
        Arc::make_mut(&mut image.state).rules.tenants.clear();
    }
    ops.push(Op::Put(IMAGE_KEY.to_vec(), image.encode()?));
    kv.apply_batch(ops)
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
            write(&kv, (step % 9 != 4).then_some(&before.rules), &applied).unwrap();
            assert_eq!(read(&kv).as_ref(), Some(&applied), "step {step}");
            assert!(kv.get(IMAGE_KEY).unwrap().unwrap().len() < 1_000);
        }
    }
}
