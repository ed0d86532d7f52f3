//! Encodes matcher operators for calls between nodes, and finds the tenant that pays for a call.

use proto::rpc::LabelMatcher;
use proto::{MatchOp, TenantName};

pub use proto::scope::TenantScope;
use tenants::fair_budget::Payer;

/// The tenant that is charged for a peer's read. Only the last tenant matcher counts: it comes from
/// the reader's scope, so a query cannot charge another tenant.
pub(crate) fn payer_of(tenants: &[LabelMatcher]) -> Payer {
    let last = tenants.last().filter(|last| op_of(last.op) == Some(MatchOp::Equal))?;
    TenantName::new(&last.value).ok()
}

pub fn op_number(op: MatchOp) -> u32 {
    match op {
        MatchOp::Equal => 0,
        MatchOp::NotEqual => 1,
        MatchOp::Regex => 2,
        MatchOp::NotRegex => 3,
    }
}

pub(crate) fn op_of(number: u32) -> Option<MatchOp> {
    [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex]
        .get(usize::try_from(number).ok()?)
        .copied()
}

#[cfg(test)]
mod tests {
    use proto::Matcher;

    use super::*;
    use crate::sources::convert::matchers_out;

    #[test]
    fn the_only_tenant_of_a_reader_pays_also_at_peers() {
        let names = |names: &[&str]| names.iter().map(|n| TenantName::new(n).unwrap()).collect();
        let foreign = Matcher::equal("t", "z");
        for (seen, payer) in [(&["a"][..], Some("a")), (&["a", "b"], None), (&[], None)] {
            let scope = TenantScope::Only(names(seen));
            let payer = payer.map(|payer| TenantName::new(payer).unwrap());
            assert_eq!(scope.payer(), payer);
            let (tenants, _) = scope.split("t", std::slice::from_ref(&foreign));
            assert_eq!(payer_of(&matchers_out(&tenants)), payer, "{seen:?}");
        }
        assert_eq!(TenantScope::All.payer(), None);
    }

    #[test]
    fn operators_travel_as_numbers() {
        for number in 0..4 {
            assert_eq!(op_of(number).map(op_number), Some(number));
        }
        assert_eq!(op_of(4), None);
    }
}
