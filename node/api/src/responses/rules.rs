//! The list of rule groups.

use ruler::status::GroupStatus;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RuleGroups {
    pub groups: Vec<GroupStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_next_token: Option<String>,
}
