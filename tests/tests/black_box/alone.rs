//! Tests that use up or measure the cores. Each begins with `machine::reserve()`.
//!
//! The runner starts tests in the order of their names. In one module these tests follow each
//! other, so the other tests pause only once.

mod demo;
mod distributed;
mod explosion;
mod flood;
mod limits;
mod memory;
