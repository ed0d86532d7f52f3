//! Decides what is to be done with the blocks of a list. Pure functions.

use std::collections::{BTreeMap, BTreeSet};

use ulid::Ulid;

use super::family::{Family, Member, families};
use super::retention::is_cut_off;
use super::{DOWNSAMPLED_MS, ERASE, Erasure, HOUR_MS, Job, Output, Retention, Rules, Work};
use crate::block::{is_tagged, is_tagged_as_import};
use crate::bucket::Listing;
use crate::bucket::marks::{NoCompact, Reason};
use crate::merge::{INDEX_BYTES_MAX, INPUTS_MAX};

/// Larger raw blocks stay short, or queries over a short time read too much.
const GROWN_RAW_BYTES_MAX: u64 = 2 << 30;
/// If so many results of the same blocks were damaged, one more would not help.
const REPAIRS_MAX: usize = 3;
/// An unfinished upload may go on for so long.
pub(super) const UPLOAD_MS_MAX: i64 = 48 * HOUR_MS;
/// Another compactor counts as working for so long after its last result.
const OTHER_COMPACTOR_MS: i64 = 72 * HOUR_MS;

/// The jobs that are due, including those that erase deleted samples. Each tenant's oldest range
/// goes first, and tenants take turns.
pub fn plan_jobs(listing: &Listing, rules: &Rules, erasure: &Erasure) -> Vec<Job> {
    let mut jobs = Vec::new();
    for family in families(listing, rules) {
        let retention = rules.retention_of(&family.tenant);
        let mut planner = Planner { family: &family, rules, erasure, retention, jobs: &mut jobs };
        let kept = planner.remove();
        let unmerged = planner.merge(kept.clone());
        planner.erase(&kept);
        planner.downsample(&unmerged);
    }
    jobs.extend(abandoned(listing, rules));
    jobs.sort_by_key(|job| job.start_ms);
    let mut turns: BTreeMap<String, usize> = BTreeMap::new();
    let mut numbered = Vec::new();
    for job in jobs {
        let turn = turns.entry(job.tenant.clone()).or_default();
        *turn += 1;
        numbered.push((*turn, job));
    }
    // In a full bucket, the other jobs need the space.
    numbered.sort_by_key(|(turn, job)| (!matches!(job.work, Work::DeleteConfirmed { .. }), *turn));
    numbered.into_iter().map(|(_, job)| job).collect()
}

/// A block that another compactor has made lately: of granary's blocks, or with `of_any` of any.
pub fn other_compactor(listing: &Listing, of_any: bool, now_ms: i64) -> Option<Ulid> {
    let since_ms = u64::try_from(now_ms.saturating_sub(OTHER_COMPACTOR_MS)).unwrap_or(0);
    let mut recent = listing.blocks.range(Ulid::from_parts(since_ms, 0)..).map(|(_, block)| block);
    let found = recent.find(|block| {
        block.is_merged()
            && !block.is_result
            && !is_tagged_as_import(block.ulid)
            && (of_any || block.is_of_nodes || block.origin.is_some() || block.is_imported())
    });
    found.map(|block| block.ulid)
}

/// The blocks that jobs could not read, and that nothing has replaced.
pub fn blocks_set_aside(listing: &Listing) -> Vec<Ulid> {
    let unmarked = listing.blocks.values().filter(|block| block.marked_s.is_none());
    let damaged = unmarked.filter(|block| block.no_compact == Some(NoCompact::Damaged));
    damaged.map(|block| block.ulid).collect()
}

/// granary's own uploads that began long ago. One that lacks only its meta may be the only copy.
fn abandoned(listing: &Listing, rules: &Rules) -> Vec<Job> {
    let vanished: BTreeSet<Ulid> = listing.vanished.blocks.iter().map(|v| v.block.ulid).collect();
    let old = listing.partial.difference(&vanished).filter(|ulid| {
        (is_tagged(**ulid) || is_tagged_as_import(**ulid))
            && !listing.indexed.contains(ulid)
            && ulid.timestamp_ms() as i64 + UPLOAD_MS_MAX < rules.guarded_ms
    });
    old.map(|ulid| Job {
        tenant: String::new(),
        start_ms: ulid.timestamp_ms() as i64,
        blocks: vec![*ulid],
        work: Work::Clean,
    })
    .collect()
}

struct Planner<'p, 'a> {
    family: &'p Family<'a>,
    rules: &'p Rules,
    erasure: &'p Erasure,
    retention: Retention,
    jobs: &'p mut Vec<Job>,
}

impl<'p, 'a> Planner<'p, 'a> {
    /// Plans marks and deletions. Returns the blocks that stay and can be read.
    fn remove(&mut self) -> Vec<&'p Member<'a>> {
        let mut kept = Vec::new();
        let first = self.jobs.len();
        for member in &self.family.members {
            let block = member.block;
            let replacement = self.family.replacement(member);
            let expiry = self.expiry(member, self.rules.guarded_ms);
            let expiry = expiry.filter(|_| self.rules.is_retention_agreed);
            let keeps_expired = self.erasure.keeps_expired;
            let is_confirmed =
                !keeps_expired && expiry.is_some() && self.erasure.confirmed.contains(&block.ulid);
            let cause = match replacement.filter(|_| !is_confirmed) {
                Some(replacement) => Some((Reason::Replaced, vec![replacement])),
                None => expiry.map(|proofs| (Reason::Expired, proofs)),
            };
            let is_erased = replacement.is_some() && self.erasure.blocks.contains(&block.ulid);
            let delay_ms = is_erased.then_some(self.erasure.delay_ms);
            let work = match (block.marked_s, cause) {
                (_, Some((_, proofs))) if is_confirmed => Work::DeleteConfirmed { proofs },
                (Some(_), Some((Reason::Expired, _))) if keeps_expired => continue,
                (None, Some((reason, proofs))) => {
                    let is_cut_off = reason == Reason::Expired
                        && is_cut_off(
                            block,
                            self.retention,
                            self.rules.range_ms,
                            self.rules.now_ms,
                        );
                    Work::Mark { reason, is_cut_off, proofs }
                }
                (None, None) => {
                    kept.extend(block.is_reliable().then_some(member));
                    continue;
                }
                (Some(marked_s), Some((_, proofs)))
                    if self.rules.is_due_after(marked_s, delay_ms) =>
                {
                    Work::Delete { proofs, delay_ms }
                }
                // The guarded clock of the node that marked it may be ahead of this node's.
                (Some(_), None)
                    if block.own_mark.is_some()
                        && self.expiry(member, self.rules.now_ms).is_none() =>
                {
                    Work::Unmark
                }
                (Some(_), _) => continue,
            };
            // Blocks with the same proofs share a job, which reads the proofs once.
            match self.jobs[first..].iter_mut().rfind(|job| job.work == work) {
                Some(job) => job.blocks.push(block.ulid),
                None => self.add(&[member], work),
            }
        }
        kept
    }

    /// If a block has expired, the blocks that have its samples in the resolutions that stay.
    fn expiry(&self, member: &Member<'_>, now_ms: i64) -> Option<Vec<Ulid>> {
        let (resolution_ms, max_time) = (member.block.resolution_ms, member.block.max_time);
        if !self.retention.has_expired(resolution_ms, max_time, now_ms) {
            return None;
        }
        let mut proofs = Vec::new();
        if journal::planted!("expire-before-downsampling") {
            return Some(proofs);
        }
        for coarser_ms in self.retention.still_kept(resolution_ms, max_time, now_ms) {
            proofs.extend(self.family.cover(member, coarser_ms)?);
        }
        Some(proofs)
    }

    /// Plans merges, of short ranges first. Returns the blocks that wait for none.
    fn merge(&mut self, mut blocks: Vec<&'p Member<'a>>) -> Vec<&'p Member<'a>> {
        let long_ms = 7 * self.rules.range_ms;
        let mut busy = BTreeSet::new();
        for ((resolution_ms, start_ms), members) in self.ranges(&blocks, self.rules.range_ms) {
            if resolution_ms == 0 && self.write("compact", &members, 0) {
                busy.insert(start_ms.div_euclid(long_ms));
            }
        }
        let long = self.ranges(&blocks, long_ms);
        for (&(resolution_ms, start_ms), members) in &long {
            let number = start_ms.div_euclid(long_ms);
            // A block expires whole, so a long one would stay for much too long.
            if busy.contains(&number) || self.retention.of(resolution_ms) < 2 * long_ms {
                continue;
            }
            let raw = long.get(&(0, start_ms)).map_or(&[][..], Vec::as_slice);
            if self.grow(members, raw) {
                busy.insert(number);
            }
        }
        blocks.retain(|member| !busy.contains(&member.block.min_time.div_euclid(long_ms)));
        blocks
    }

    /// Plans a rewrite of each block with deleted samples, unless a merge is about to drop them.
    fn erase(&mut self, blocks: &[&Member<'_>]) {
        let due = [&self.erasure.blocks, &self.erasure.expired];
        let affected = blocks.iter().filter(|m| due.iter().any(|it| it.contains(&m.block.ulid)));
        for member in affected.filter(|m| m.block.no_compact.is_none() && !m.is_beyond_proof()) {
            let block = member.block;
            let mut merges = self.jobs.iter().filter(|job| {
                matches!(&job.work, Work::Write(out) if out.resolution_ms == block.resolution_ms)
            });
            // The result must also win against earlier attempts that turned out damaged.
            let failed = self.family.members.iter().filter(|other| {
                let other_block = other.block;
                other_block.resolution_ms == block.resolution_ms
                    && other.sources == member.sources
                    && other_block.marked_s.is_none()
                    && !other_block.is_reliable()
            });
            let repaired = Vec::from_iter(failed.chain([*member]).map(|other| other.block.ulid));
            if repaired.len() > REPAIRS_MAX || merges.any(|job| job.blocks.contains(&block.ulid)) {
                continue;
            }
            let output = Output {
                kind: ERASE,
                resolution_ms: block.resolution_ms,
                labels: self.family.labels_of(&[member], self.rules),
                is_of_nodes: self.family.is_of_nodes,
                is_imported: block.is_imported(),
                repaired,
            };
            self.add(&[member], Work::Write(output));
        }
    }

    /// The blocks that lie within a closed range, by resolution and start of the range.
    fn ranges(
        &self,
        blocks: &[&'p Member<'a>],
        range_ms: i64,
    ) -> BTreeMap<(i64, i64), Vec<&'p Member<'a>>> {
        let mut ranges: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for member in blocks.iter().filter(|member| member.block.no_compact.is_none()) {
            let start_ms = member.block.min_time.div_euclid(range_ms).saturating_mul(range_ms);
            let end_ms = start_ms.saturating_add(range_ms);
            if member.block.max_time <= end_ms && self.is_closed(end_ms) {
                ranges.entry((member.block.resolution_ms, start_ms)).or_default().push(*member);
            }
        }
        ranges
    }

    fn is_closed(&self, end_ms: i64) -> bool {
        // That is 14 hours. By default nodes take samples for 12.
        let late_ms = self.rules.range_ms * 14 / 48;
        end_ms.saturating_add(late_ms) <= self.rules.now_ms
    }

    /// Makes one block of those of a long range and one resolution.
    fn grow(&mut self, members: &[&Member<'_>], raw: &[&Member<'_>]) -> bool {
        let resolution_ms = members[0].block.resolution_ms;
        if resolution_ms == 0 {
            let sizes = members.iter().map(|m| m.block);
            let bytes = sizes.map(|block| block.index_bytes + block.segments.iter().sum::<u64>());
            return bytes.sum::<u64>() < GROWN_RAW_BYTES_MAX && self.write("grow", members, 0);
        }
        if members.windows(2).all(|two| two[0].block.max_time <= two[1].block.min_time) {
            return self.write("grow", members, resolution_ms);
        }
        // Windows that overlap cannot be merged, but raw blocks may still have all their samples.
        let sources = sources_of(raw);
        members.iter().all(|m| !m.is_beyond_proof() && m.sources.is_subset(&sources))
            && DOWNSAMPLED_MS.contains(&resolution_ms)
            && fitting(raw).len() == raw.len()
            && self.write("downsample", raw, resolution_ms)
    }

    fn downsample(&mut self, blocks: &[&Member<'_>]) {
        for member in blocks.iter().filter(|member| member.block.resolution_ms == 0) {
            let max_time = member.block.max_time;
            let range = max_time.saturating_sub(1).div_euclid(self.rules.range_ms);
            if !self.is_closed((range + 1).saturating_mul(self.rules.range_ms)) {
                continue;
            }
            // By the guarded clock, a node would make again what another one lets expire.
            for resolution_ms in self.retention.still_kept(0, max_time, self.rules.now_ms) {
                if self.family.cover(member, resolution_ms).is_none() {
                    self.write("downsample", &[member], resolution_ms);
                }
            }
        }
    }

    /// Plans a result of as many blocks as fit one. Returns whether there is such a job.
    fn write(&mut self, kind: &'static str, blocks: &[&Member<'_>], resolution_ms: i64) -> bool {
        let is_merge = blocks[0].block.resolution_ms == resolution_ms;
        if !is_merge && blocks.iter().any(|member| member.block.no_downsample) {
            return false;
        }
        let mut runs = (0..blocks.len()).map(|first| fitting(&blocks[first..]));
        let Some(inputs) = runs.find(|run| run.len() > usize::from(is_merge)) else { return false };
        let sources = sources_of(inputs);
        let damaged = self.family.members.iter().filter(|member| {
            let block = member.block;
            block.is_result
                && block.resolution_ms == resolution_ms
                && block.marked_s.is_none()
                && !block.is_reliable()
        });
        // An earlier repair names the result before it.
        let mut known = sources;
        let mut damaged: Vec<&Member<'_>> = damaged.collect();
        damaged.sort_by_key(|member| member.sources.len());
        damaged
            .retain(|member| member.sources.is_subset(&known) && known.insert(member.block.ulid));
        if damaged.len() >= REPAIRS_MAX {
            return false;
        }
        let output = Output {
            kind,
            resolution_ms,
            labels: self.family.labels_of(inputs, self.rules),
            is_of_nodes: self.family.is_of_nodes,
            is_imported: inputs.iter().all(|member| member.block.is_imported()),
            repaired: damaged.iter().map(|member| member.block.ulid).collect(),
        };
        self.add(inputs, Work::Write(output));
        true
    }

    fn add(&mut self, members: &[&Member<'_>], work: Work) {
        self.jobs.push(Job {
            tenant: self.family.tenant.to_string(),
            start_ms: members[0].block.min_time,
            blocks: members.iter().map(|member| member.block.ulid).collect(),
            work,
        });
    }
}

impl Rules {
    /// Whether the delete delay has passed since a mark, or another delay if there is one.
    pub(super) fn is_due_after(&self, marked_s: i64, delay_ms: Option<i64>) -> bool {
        let delay_ms = delay_ms.unwrap_or(self.delete_delay_ms);
        marked_s.saturating_mul(1_000).saturating_add(delay_ms) <= self.guarded_ms
    }
}

fn sources_of(members: &[&Member<'_>]) -> BTreeSet<Ulid> {
    members.iter().flat_map(|member| member.sources.iter().copied()).collect()
}

/// The first blocks, as many as one job takes; at least one.
fn fitting<'s, 'm, 'a>(members: &'s [&'m Member<'a>]) -> &'s [&'m Member<'a>] {
    let mut bytes = 0;
    let more = members.iter().take(INPUTS_MAX).take_while(|member| {
        bytes += member.block.index_bytes;
        bytes <= INDEX_BYTES_MAX
    });
    &members[..more.count().max(1).min(members.len())]
}
