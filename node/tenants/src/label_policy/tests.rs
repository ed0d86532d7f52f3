//! The header, and what two policies allow together.

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use super::*;

const TENANTS: [&str; 3] = ["a", "b", "c"];
const JOBS: [&str; 3] = ["x", "y", ""];

fn scope(names: &[&str]) -> TenantScope {
    TenantScope::Only(names.iter().map(|name| TenantName::new(name).expect("valid")).collect())
}

fn sent(value: &str) -> Result<LabelPolicy, String> {
    LabelPolicy::of_header(&[Some(value)]).map(Option::unwrap_or_default)
}

fn allows(policy: Option<&LabelPolicy>, tenant: &TenantName, job: &str) -> bool {
    policy.is_none_or(|policy| {
        let mut of_tenant = policy.0.iter().filter(|it| it.tenants.has(tenant));
        of_tenant.any(|it| it.matchers.iter().all(|matcher| matcher.matches(job)))
    })
}

#[test]
fn the_header_is_read_encoded_and_as_people_type_it() {
    for (value, expected) in [
        ("a:%7Bjob%3D%22x%22%2Cpod%3D~%22.+%22%7D", "a job=x pod=.+"),
        (r#"a:{ job="x", pod="a,}\"" }, b:{}"#, "a job=x pod=a,}\"; b"),
        (r#"org:team:{job="a:{"}"#, "org:team job=a:{"),
        ("a:{job='x'},a:{job='x'}", "a job=x"),
        ("a:job:up", "a __name__=job:up"),
        ("a:%7bjob=%22%C3%A4%22%7d", "a job=ä"),
    ] {
        let entries = sent(value).unwrap().0.into_iter().map(|it| {
            let matchers = it.matchers.iter().map(|it| format!(" {}={}", it.name(), it.value()));
            format!("{}{}", it.tenants.payer().unwrap(), String::from_iter(matchers))
        });
        assert_eq!(Vec::from_iter(entries).join("; "), expected, "{value}");
    }
    assert_eq!(LabelPolicy::of_header(&[]), Ok(None));
}

#[test]
fn a_header_that_is_not_understood_is_an_error() {
    let many = vec!["a:{}"; SELECTORS_MAX + 1].join(",");
    for wrong in ["", "a", "a:", ":{}", "a:{},", "a:{job=x}", "a:sum(x)", "a:x[5m]", "a:%zz", &many]
    {
        assert!(sent(wrong).is_err(), "{wrong}");
    }
    assert!(LabelPolicy::of_header(&[None]).is_err());
}

#[test]
fn the_header_hides_the_tenants_that_it_does_not_list() {
    let restriction = Restriction { sent: sent("a:{}").ok(), ..Restriction::default() };
    assert_eq!(restriction.apply(TenantScope::All, false), Ok((scope(&["a"]), None)));
    assert!(restriction.apply(scope(&["a", "b"]), true).is_err());
    assert!(restriction.apply(scope(&["b"]), false).is_err());
}

#[test]
fn a_series_that_a_single_matcher_allows_is_read_once() {
    let all = sent("a:{job='x',job!='y'},a:{job='x'},a:{job=~'x|y'}").ok();
    let restriction = Restriction { sent: all, ..Restriction::default() };
    let entries = restriction.apply(TenantScope::All, false).unwrap().1.unwrap().0;
    assert_eq!(entries.iter().filter(|it| it.matchers.iter().all(|m| m.matches("x"))).count(), 1);
}

fn any_scope() -> impl Strategy<Value = TenantScope> {
    let some = btree_set(0..3_usize, 1..3);
    let some = some.prop_map(|at| scope(&Vec::from_iter(at.into_iter().map(|at| TENANTS[at]))));
    prop_oneof![1 => Just(TenantScope::All), 3 => some]
}

fn any_policy() -> impl Strategy<Value = Option<LabelPolicy>> {
    let matcher = (0..3_usize, any::<bool>()).prop_map(|(job, is_negated)| {
        let matcher = Matcher::equal("job", JOBS[job]);
        if is_negated { matcher.negated() } else { matcher }
    });
    let allowed = (any_scope(), vec(matcher, 0..3));
    let allowed = allowed.prop_map(|(tenants, matchers)| Allowed { tenants, matchers });
    proptest::option::of(vec(allowed, 1..4).prop_map(LabelPolicy))
}

proptest! {
    #[test]
    fn a_request_sees_what_its_scope_and_both_policies_allow(
        own in any_policy(),
        sent in any_policy(),
        asked in any_scope(),
    ) {
        let restriction =
            Restriction { own: own.clone().map(Arc::new), sent: sent.clone() };
        let applied = restriction.apply(asked.clone(), false);
        for tenant in ["a", "b", "c", "other"].map(|name| TenantName::new(name).expect("valid")) {
            for job in JOBS {
                let expected = asked.has(&tenant)
                    && allows(own.as_ref(), &tenant, job)
                    && allows(sent.as_ref(), &tenant, job);
                let is_seen = applied.as_ref().is_ok_and(|(scope, policy)| {
                    scope.has(&tenant) && allows(policy.as_ref(), &tenant, job)
                });
                prop_assert_eq!(is_seen, expected);
            }
        }
    }

    #[test]
    fn any_header_is_an_error_or_names_its_tenants(value in r#"[ab:{}%7B2",=~\\ .+]{0,24}"#) {
        let policy = sent(&value).unwrap_or_default();
        prop_assert!(policy.0.iter().all(|it| it.tenants.named().next().is_some()));
    }
}
