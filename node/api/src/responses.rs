//! The responses of the administration API. The handlers write them, and the commands read them.

pub mod bucket;
pub mod deletions;
pub mod login;
pub mod queries;
pub mod ring;
pub mod rules;
pub mod status;
pub mod tenants;
