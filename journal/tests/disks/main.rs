//! The journal on real and simulated disks.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod crash_points;
mod damage;
mod erasing;
mod failures;
mod files;
mod full_disk;
mod lost_spares;
