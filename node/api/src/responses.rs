//! The responses of the administration API. The handlers write them, and the commands read them.

pub mod bucket;
pub mod ring;
pub mod status;
pub mod tenants;
