//! The table that permits every upload, mark and removal. Pure functions. See ADR 0059.
//!
//! It says whether a node may act now. The plans in `storage` say which blocks are due.

use std::marker::PhantomData;

use storage::StorageError;

/// A fact that rules out some actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The node knows neither the time nor whether its cluster state is current.
    NoLease,
    NoCompactor,
    /// The cluster has a bucket, and this node was started without it.
    NoBucket,
    /// The bucket is a directory that the other nodes do not see.
    Unshared,
    /// The bucket lacks this cluster's marker, or another cluster has taken it.
    Foreign,
    /// The cluster state may be older than the bucket, and so lack a deletion or an undo.
    Uncompared,
    /// It is known to be older, or the disks are a copy.
    Behind,
    /// A copy of this cluster may be running.
    Watching,
    /// Such a copy has just written to the bucket.
    Contested,
    /// Another cluster uses the same directory.
    Neighbour,
    StaleList,
    /// Another node's list was missing lately, so that node may use another bucket.
    LostList,
    /// A flush would mistake a block that is gone for one that the bucket has.
    Flushing,
    /// The hashring has a loss that no operator has accepted.
    Loss,
    /// A node refuses its limits file, which may be meant to correct a retention.
    RefusedLimits,
}

/// The markers in the bucket that a node reads afresh for a permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reads {
    Nothing,
    OwnMarker,
    AllMarkers,
}

/// A row of the table.
pub trait Action {
    const READS: Reads;
    /// A refusal names the first of these that holds.
    const REFUSED_BY: &[Obstacle];
}

macro_rules! table {
    ($($(#[$doc:meta])* $action:ident: $reads:ident, [$($obstacle:ident),*];)*) => {$(
        $(#[$doc])*
        pub enum $action {}

        impl Action for $action {
            const READS: Reads = Reads::$reads;
            const REFUSED_BY: &[Obstacle] = &[$(Obstacle::$obstacle),*];
        }
    )*};
}

table! {
    /// An extra block does no harm, so uploads wait for neither a lease nor a copy.
    Upload: OwnMarker, [Foreign, Behind, Uncompared];
    /// Write the heartbeat and the backup, and make a deletion of series final.
    ActAsOwner: OwnMarker, [NoLease, NoBucket, Foreign, Behind, Uncompared, Watching];
    PlanJobs: Nothing, [NoCompactor, StaleList, NoLease, Neighbour];
    /// Compact, downsample, mark and delete blocks in the bucket.
    RunJob: AllMarkers, [NoCompactor, StaleList, NoLease, Foreign, Behind, Uncompared,
        Watching, Contested, Neighbour];
    /// Remove the blocks and leftovers of deletions from the bucket.
    ClearBucket: AllMarkers, [NoLease, Foreign, Behind, Uncompared, Watching, Contested, Neighbour];
    /// The operator must have seen the bucket that the deletion clears.
    DeleteTenant: AllMarkers, [NoBucket, StaleList, Foreign, Behind, Uncompared];
    /// Request, undo or hasten a deletion of series.
    DeleteSeries: Nothing, [Behind, Uncompared];
    /// Let expired blocks skip the delete delay.
    ConfirmExpiry: Nothing, [NoLease, NoBucket];
    /// Remove deleted tenants from head and disk. An old state may lack the end of a deletion.
    ClearTenants: Nothing, [NoLease, Behind];
    /// Erase deleted series and leftovers from head and disk, and set damaged blocks aside.
    CleanDisk: Nothing, [NoLease];
    /// Remove a damaged block with deleted series whole, and rely on the bucket for the others.
    DropDamaged: Nothing, [NoLease, Loss, StaleList];
    PlanMerges: Nothing, [NoLease, NoBucket, StaleList, Flushing];
    /// Remove the sources of a merge from the disk.
    Replace: Nothing, [Flushing];
    /// Remove local blocks after `--tsdb.retention`.
    Expire: Nothing, [NoLease, NoBucket, LostList, Unshared, StaleList];
    /// Propose or withdraw the cutoffs of retention rules, which only changes what queries show.
    HideExpired: Nothing, [NoLease, NoBucket, Foreign, Behind, Uncompared];
    MakeCutoffsFinal: OwnMarker, [NoLease, NoBucket, Foreign, Behind, Uncompared, Watching,
        Contested, RefusedLimits];
    /// Leave expired series out of a block. Final cutoffs hold only for their own bucket.
    EraseExpired: Nothing, [NoLease, NoBucket, Foreign, Behind, Uncompared];
}

/// Shows that the table has just allowed an action.
pub struct Permit<A>(PhantomData<A>);

#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub struct Refusal {
    pub obstacle: Obstacle,
    pub why: String,
}

impl From<Refusal> for StorageError {
    fn from(refusal: Refusal) -> StorageError {
        StorageError::Invalid(refusal.why)
    }
}

/// `why` describes an obstacle if it holds.
pub(super) fn decide<A: Action>(
    why: impl Fn(Obstacle) -> Option<String>,
) -> Result<Permit<A>, Refusal> {
    let mut obstacles = A::REFUSED_BY.iter().copied();
    let refusal = obstacles.find_map(|obstacle| Some(Refusal { obstacle, why: why(obstacle)? }));
    refusal.map_or(Ok(Permit(PhantomData)), Err)
}

#[cfg(test)]
mod tests {
    use super::Obstacle::*;
    use super::*;

    fn refusal<A: Action>(facts: &[Obstacle]) -> Option<Obstacle> {
        decide::<A>(|it| facts.contains(&it).then(String::new)).err().map(|it| it.obstacle)
    }

    #[test]
    fn each_accident_stops_the_actions_that_would_lose_data_and_no_others() {
        let actions = [
            refusal::<Upload>,
            refusal::<ActAsOwner>,
            refusal::<RunJob>,
            refusal::<ClearBucket>,
            refusal::<DeleteTenant>,
            refusal::<DeleteSeries>,
            refusal::<ConfirmExpiry>,
            refusal::<ClearTenants>,
            refusal::<CleanDisk>,
            refusal::<DropDamaged>,
            refusal::<PlanMerges>,
            refusal::<Replace>,
            refusal::<Expire>,
        ];
        // In that order: in the bucket, requests of operators, and on the disk.
        for (expected, facts, accident) in [
            ("++++ +++ ++++++", &[][..], "none"),
            ("+--- ++- ----+-", &[NoLease], "cut off from the leader"),
            ("++-+ +++ ++++++", &[NoCompactor], "--compact=off"),
            ("+-++ -+- +++-+-", &[NoBucket], "a start without the bucket flag"),
            ("++++ +++ +++++-", &[Unshared], "a directory on each node"),
            ("---- -++ ++++++", &[Foreign], "a takeover since the last list"),
            ("---- --+ ++--+-", &[Foreign, Uncompared, StaleList], "an unmounted directory"),
            ("---- --+ ++++++", &[Uncompared], "a start while the bucket is down"),
            ("---- --+ -+++++", &[Behind], "restored or copied disks"),
            ("+--- +++ ++++++", &[Watching], "a restart of all nodes"),
            ("++-- +++ ++++++", &[Contested], "a running copy"),
            ("++-- +++ ++++++", &[Neighbour], "two clusters in one directory"),
            ("++-+ -++ ++--+-", &[StaleList], "a bucket that cannot be listed"),
            ("++++ +++ +++++-", &[LostList], "a move to another bucket"),
            ("++++ +++ +++--+", &[Flushing], "a drain"),
            ("++++ +++ ++-+++", &[Loss], "two lost disks"),
        ] {
            let found = actions.map(|refusal| if refusal(facts).is_some() { '-' } else { '+' });
            assert_eq!(String::from_iter(found), expected.replace(' ', ""), "{accident}");
        }
    }

    #[test]
    fn a_cutoff_can_be_withdrawn_while_it_may_not_become_final() {
        for fact in [Watching, Contested, RefusedLimits] {
            assert_eq!(refusal::<MakeCutoffsFinal>(&[fact]), Some(fact));
            assert_eq!(refusal::<HideExpired>(&[fact]), None);
        }
        assert_eq!(refusal::<EraseExpired>(&[Behind]), Some(Behind));
    }

    #[test]
    fn a_refusal_names_the_cause_and_not_its_consequence() {
        assert_eq!(refusal::<Upload>(&[Uncompared, Foreign]), Some(Foreign));
        assert_eq!(refusal::<Expire>(&[StaleList, NoLease]), Some(NoLease));
    }

    #[test]
    fn a_job_needs_all_that_its_plan_needed_and_removals_read_all_markers() {
        assert!(PlanJobs::REFUSED_BY.iter().all(|it| RunJob::REFUSED_BY.contains(it)));
        assert_eq!([RunJob::READS, ClearBucket::READS], [Reads::AllMarkers; 2]);
    }
}
