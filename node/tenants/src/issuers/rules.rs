//! The rules of an issuer, which turn the claims of a token into grants. Pure functions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use config::yaml::{by_name, or_default};
use proto::TenantName;
use proto::scope::TenantScope;
use regex::Regex;
use serde::Deserialize;
use serde_json::Value;

use crate::identity::{Claims, Grant, Identity, listed, tenants_named};
use crate::users::Permission;

/// A rule as the file has it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RuleEntry {
    name: Option<String>,
    #[serde(default, deserialize_with = "by_name")]
    claims: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "by_name")]
    claims_regex: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "or_default")]
    tenants: Vec<String>,
    tenants_from: Option<TenantsFrom>,
    permissions: BTreeSet<Permission>,
    #[serde(default, deserialize_with = "listed")]
    selectors: Option<Vec<String>>,
    partial_response: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TenantsFrom {
    claim: String,
    regex: Option<String>,
}

/// Holds if any value of a claim matches.
#[derive(Debug)]
struct Condition {
    claim: String,
    pattern: Regex,
}

impl Condition {
    fn new(claim: String, pattern: &str) -> Result<Condition, String> {
        // On its own first, so that a stray parenthesis cannot undo the anchors.
        let pattern = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
        let pattern = pattern.map_err(|error| {
            let reason = error.to_string();
            let reason = reason.lines().last().unwrap_or_default();
            format!("the regular expression for {claim} is invalid: {reason}")
        })?;
        Ok(Condition { claim, pattern })
    }

    fn values<'c>(&self, claims: &'c Claims) -> impl Iterator<Item = &'c str> + use<'c> {
        claims.get(&self.claim).into_iter().flatten().map(String::as_str)
    }

    fn holds(&self, claims: &Claims) -> bool {
        self.values(claims).any(|value| self.pattern.is_match(value))
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}=~{}", self.claim, self.pattern)
    }
}

#[derive(Debug)]
pub(super) struct Rule {
    conditions: Vec<Condition>,
    /// Each matching value names a tenant: with its group, or else as a whole.
    tenants_from: Option<Condition>,
    grant: Grant,
}

impl Rule {
    /// The rule at this position, counted from 1.
    pub(super) fn new(number: usize, entry: RuleEntry) -> Result<Rule, String> {
        let name = entry.name.clone().unwrap_or_else(|| number.to_string());
        Rule::named(&name, entry).map_err(|error| format!("rule {name}: {error}"))
    }

    fn named(name: &str, entry: RuleEntry) -> Result<Rule, String> {
        if entry.claims.is_empty() && entry.claims_regex.is_empty() && entry.tenants_from.is_none()
        {
            return Err(
                "it needs claims, claims_regex or tenants_from: match a group, or with Google \
                        your domain, as in claims: {hd: example.org}, since anybody may have an \
                        account at the provider"
                    .to_owned(),
            );
        }
        if entry.tenants.is_empty() == entry.tenants_from.is_none() {
            return Err("it needs either tenants or tenants_from".to_owned());
        }
        // Rules could copy hidden series into visible ones, and deletions show their labels.
        let reveals =
            [Permission::Rules, Permission::Delete].iter().any(|it| entry.permissions.contains(it));
        if reveals && !entry.permissions.contains(&Permission::Read) {
            return Err("the permissions rules and delete show all series: add read".to_owned());
        }
        let exact = entry.claims.into_iter().map(|(claim, value)| (claim, regex::escape(&value)));
        let conditions = exact.chain(entry.claims_regex);
        let conditions = conditions.map(|(claim, pattern)| Condition::new(claim, &pattern));
        let tenants_from = entry.tenants_from.map(|TenantsFrom { claim, regex }| {
            Condition::new(claim, regex.as_deref().unwrap_or(".+"))
        });
        let tenants_from = tenants_from.transpose()?;
        if tenants_from.as_ref().is_some_and(|from| from.pattern.captures_len() > 2) {
            return Err(
                "the regex of tenants_from may have one group: write others as (?:…)".into()
            );
        }
        let tenants = tenants_named(&entry.tenants)?;
        let grant = Grant::new(format!("rule {name}"), tenants, entry.permissions);
        Ok(Rule {
            conditions: conditions.collect::<Result<_, _>>()?,
            tenants_from,
            grant: grant.with(entry.selectors, entry.partial_response)?,
        })
    }

    pub(super) fn grant_for(&self, claims: &Claims) -> Option<Grant> {
        if !self.conditions.iter().all(|it| it.holds(claims)) {
            return None;
        }
        let mut grant = self.grant.clone();
        if let Some(from) = &self.tenants_from {
            let names = from.values(claims).filter_map(|value| {
                let groups = from.pattern.captures(value)?;
                TenantName::new(groups.get(groups.len() - 1)?.as_str()).ok()
            });
            let names = BTreeSet::from_iter(names);
            grant.tenants = (!names.is_empty()).then_some(TenantScope::Only(names))?;
        }
        Some(grant)
    }

    /// The rule in one line, for the audit log.
    pub(super) fn describe(&self) -> (&str, String) {
        let from = self.tenants_from.iter().map(|it| format!("those in {it}"));
        let conditions = self.conditions.iter().map(|it| format!(" if {it}"));
        (
            &self.grant.rule,
            [self.grant.describe()].into_iter().chain(from).chain(conditions).collect(),
        )
    }

    fn all_conditions(&self) -> impl Iterator<Item = &Condition> {
        self.conditions.iter().chain(&self.tenants_from)
    }
}

/// The claims of a token that the rules look at.
pub(super) fn claims_for(rules: &[Rule], token: &Value) -> Claims {
    paths_of(rules).into_iter().map(|path| (path.to_owned(), values(token, path))).collect()
}

pub(super) fn paths_of(rules: &[Rule]) -> BTreeSet<&str> {
    rules.iter().flat_map(Rule::all_conditions).map(|it| it.claim.as_str()).collect()
}

pub(super) fn has_claim(token: &Value, path: &str) -> bool {
    find(token, path).is_some_and(|value| !value.is_null())
}

/// Copies the `missing` claims of an ID token from a response of the UserInfo endpoint.
pub(super) fn add_claims(token: &mut Value, missing: &[&str], info: &Value) -> Result<(), String> {
    if !has_claim(token, "sub") || values(token, "sub") != values(info, "sub") {
        return Err("its response is not about the sub of the ID token".to_owned());
    }
    for path in missing.iter().copied().filter(|path| has_claim(info, path)) {
        // A list would hide the value of email_verified from `values`.
        token[path] = match &values(info, path)[..] {
            [one] => one.as_str().into(),
            all => all.into(),
        };
        if let Some(Value::Object(withheld)) = token.get_mut("_claim_names") {
            withheld.remove(path);
        }
    }
    Ok(())
}

/// A claim that the issuer has left out for its size, and that might have given the user more.
pub(super) fn withheld_claim<'r>(
    rules: &'r [Rule],
    token: &Value,
    user: &Identity,
) -> Option<&'r str> {
    rules.iter().find_map(|rule| {
        let (withheld, known): (Vec<_>, Vec<_>) =
            rule.all_conditions().partition(|it| !token["_claim_names"][&it.claim].is_null());
        let mut most = rule.grant.clone();
        if rule.tenants_from.is_some() {
            most.tenants = TenantScope::All;
        }
        let matters = known.iter().all(|it| it.holds(&user.claims))
            && !user.grants().iter().any(|grant| grant.covers(&most));
        withheld.first().filter(|_| matters).map(|it| it.claim.as_str())
    })
}

/// Drops the values that match no rule. People are in hundreds of groups, and cookies are small.
pub(super) fn keep_used(rules: &[Rule], claims: &mut Claims) {
    for (claim, values) in claims {
        let all = rules.iter().flat_map(Rule::all_conditions);
        let conditions = Vec::from_iter(all.filter(|it| it.claim == *claim));
        values.retain(|value| conditions.iter().any(|it| it.pattern.is_match(value)));
    }
}

/// The values of a claim as text: one, the entries of a list, or the set keys of an object.
pub(super) fn values(token: &Value, path: &str) -> Vec<String> {
    // Anybody can enter another person's address.
    let verified = text_of(&token["email_verified"]);
    if path == "email" && verified.is_some_and(|text| !text.eq_ignore_ascii_case("true")) {
        return Vec::new();
    }
    match find(token, path) {
        Some(Value::String(scopes)) if ["scope", "scp"].contains(&path) => {
            scopes.split(' ').map(str::to_owned).collect()
        }
        Some(Value::Array(all)) => all.iter().filter_map(text_of).collect(),
        Some(Value::Object(all)) => {
            all.iter().filter(|(_, value)| is_set(value)).map(|(key, _)| key.clone()).collect()
        }
        one => one.and_then(text_of).into_iter().collect(),
    }
}

/// Whether an entry such as `"admin": false` gives that role.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Bool(is_set) => *is_set,
        Value::Array(entries) => !entries.is_empty(),
        Value::Object(_) => true,
        Value::Null | Value::Number(_) | Value::String(_) => false,
    }
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// A dot leads into an object, or is part of a name, as in `kubernetes.io.namespace`. It does not
/// lead into a list, or the conditions of one rule could hold in different entries.
fn find<'v>(object: &'v Value, path: &str) -> Option<&'v Value> {
    object.get(path).or_else(|| {
        path.rmatch_indices('.').find_map(|(at, _)| find(object.get(&path[..at])?, &path[at + 1..]))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rule(keys: &str) -> Result<Rule, String> {
        let mut entries = ::rules::yaml::documents(&format!("{{permissions: [read], {keys}}}"))?;
        Rule::new(1, entries.remove(0))
    }

    #[test]
    fn a_rule_gives_tenants_only_if_all_of_its_claims_match() {
        let token = json!({
            "groups": ["/team-a", "/team-b", "/team-x/y", "ops+"], "level": 7, "empty": [],
            "kubernetes.io": {"namespace": "ns"}, "realm": {"roles": ["viewer"]}, "star": "*",
            "email": "ann@example.org", "email_verified": "False", "scope": "openid read",
            "flags": {"a": false, "b": true, "c": null, "d": "no", "e": {}}, "teams": [{"id": "t"}, {"id": "u"}],
        });
        for (keys, expected) in [
            ("claims: {groups: ops+, level: 7}, tenants: [a]", Some("a")),
            ("claims: {groups: ops+, level: 8}, tenants: [a]", None),
            ("claims: {groups: ops}, tenants: [a]", None),
            ("claims: {groups: .*}, tenants: [a]", None),
            ("claims: {realm.roles: viewer}, tenants: [a]", Some("a")),
            ("claims: {realm: roles, scope: read}, tenants: [a]", Some("a")),
            ("claims_regex: {groups: team-a|ops}, tenants: [a]", None),
            ("claims_regex: {missing: .*}, tenants: [a]", None),
            ("claims_regex: {email: .+@example.org}, tenants: [a]", None),
            ("tenants_from: {claim: groups, regex: '/team-(.+)'}", Some("a b")),
            ("tenants_from: {claim: kubernetes.io.namespace}", Some("ns")),
            ("tenants_from: {claim: flags}", Some("b e")),
            ("tenants_from: {claim: teams.id}", None),
            ("tenants_from: {claim: empty}", None),
            ("tenants_from: {claim: star}", Some("*")),
        ] {
            let rules = [rule(keys).unwrap()];
            let mut claims = claims_for(&rules, &token);
            keep_used(&rules, &mut claims);
            let found = rules[0].grant_for(&claims).map(|grant| {
                Vec::from_iter(grant.tenants.named().map(TenantName::as_str)).join(" ")
            });
            assert_eq!(found.as_deref(), expected, "{keys}");
        }
    }

    #[test]
    fn user_info_adds_only_missing_and_verified_claims_of_the_same_user() {
        let mut token =
            json!({"sub": "1", "role": "a", "realm": {}, "_claim_names": {"groups": "s"}});
        let mut info = json!({
            "sub": "2", "role": "b", "realm": {"roles": ["r"]}, "groups": ["g", "h"],
            "email": "ann@example.org", "email_verified": false,
        });
        let paths = ["role", "realm.roles", "groups", "email", "absent"];
        let missing = Vec::from_iter(paths.into_iter().filter(|path| !has_claim(&token, path)));
        assert!(add_claims(&mut token, &missing, &info).is_err());
        info["sub"] = "1".into();
        add_claims(&mut token, &missing, &info).unwrap();
        assert_eq!(paths.map(|path| values(&token, path).join(" ")), ["a", "r", "g h", "", ""]);
        assert_eq!(token["_claim_names"], json!({}));
    }

    #[test]
    fn a_withheld_claim_matters_if_it_might_have_given_more() {
        let token = json!({"role": "staff", "_claim_names": {"groups": "src1"}});
        for (staff_has, keys, expected) in [
            ("a", "tenants_from: {claim: groups}", Some("groups")),
            ("a", "claims: {groups: x}, tenants: [b]", Some("groups")),
            ("a", "claims: {groups: x}, tenants: [a]", None),
            ("a", "claims: {groups: x, role: guest}, tenants: [b]", None),
            ("'*'", "tenants_from: {claim: groups}", None),
        ] {
            let staff = format!("claims: {{role: staff}}, tenants: [{staff_has}]");
            let rules = [rule(&staff).unwrap(), rule(keys).unwrap()];
            let claims = claims_for(&rules, &token);
            let grants = rules.iter().filter_map(|rule| rule.grant_for(&claims)).collect();
            let mut user = Identity::new(String::new(), "", grants);
            user.claims = claims;
            assert_eq!(withheld_claim(&rules, &token, &user), expected, "{staff_has}, {keys}");
        }
    }

    #[test]
    fn a_rule_that_could_give_more_than_it_seems_is_refused() {
        for (keys, error) in [
            ("tenants: [a]", "{hd: example.org}"),
            ("claims: , tenants: [a]", "{hd: example.org}"),
            ("claims: {a: b}", "either tenants or tenants_from"),
            ("claims_regex: {a: 'x)|(.*'}, tenants: [a]", "is invalid"),
            ("tenants_from: {claim: a, regex: '(a)(b)'}", "one group"),
            ("claims: {a: b}, tenants: [a], selectors: ", "selectors needs 1 to"),
        ] {
            let found = rule(keys).unwrap_err();
            assert!(found.starts_with("rule 1: ") && found.contains(error), "{keys}: {found}");
        }
        let text = "{claims: {a: b}, tenants: [a], permissions: [rules]}";
        let entry = ::rules::yaml::documents(text).unwrap().remove(0);
        assert!(Rule::new(1, entry).unwrap_err().contains("add read"));
    }
}
