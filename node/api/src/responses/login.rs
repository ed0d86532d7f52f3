//! The steps of a login.

use serde::{Deserialize, Serialize};

/// Where the browser goes next.
#[derive(Serialize, Deserialize)]
pub struct NextPage {
    pub url: String,
}

#[derive(Serialize, Deserialize)]
pub struct SessionToken {
    pub token: String,
}
