//! What users see of the tenants.

use proto::TenantName;
use tenants::users::{Permission, Tenants};

use super::*;

type Row<'a> = (&'a [&'a str], Option<&'a str>, &'a str, Result<&'a [&'a str], u16>);

fn user_of(names: &[&str]) -> Caller {
    Caller {
        name: "u".to_owned(),
        tenants: Tenants::Some(names.iter().map(|name| TenantName::new(name).unwrap()).collect()),
        permissions: [Permission::Read].into(),
    }
}

#[actix_web::test]
async fn a_user_sees_its_own_tenants_or_fewer() {
    // The user's tenants, the header, the parameter; the tenants that are seen.
    let table: [Row<'_>; 10] = [
        (&["a"], None, "", Ok(&["a"])),
        (&["a", "b"], None, "", Ok(&["a", "b"])),
        (&["a", "b"], Some("b"), "", Ok(&["b"])),
        (&["a", "b"], Some("a|b"), "", Ok(&["a", "b"])),
        (&["a", "b"], Some(""), "", Ok(&["a", "b"])),
        (&["a"], Some("a|b"), "", Err(403)),
        (&["a"], None, "&tenant=b", Err(403)),
        (&["a", "b"], Some("a"), "&tenant=b", Err(400)),
        (&["a", "b"], None, "&tenant=a", Ok(&["a"])),
        (&[], None, "", Ok(&[])),
    ];
    for (tenants, header, parameter, seen) in table {
        let query = "query=up{tenant_id=~%22.%2B%22}&tenant_label=true";
        let uri = format!("/api/v1/query?time=60&{query}{parameter}");
        let mut request = test::TestRequest::get().uri(&uri);
        if let Some(header) = header {
            request = request.insert_header(("X-Team", header));
        }
        let (status, body) = call_as(parts(three(&[1, 2, 3])), request, user_of(tenants)).await;
        let what = format!("{tenants:?} {header:?} {parameter}: {status} {body}");
        match seen {
            Err(refused) => assert_eq!(status.as_u16(), refused, "{what}"),
            Ok(seen) => {
                assert_eq!(status.as_u16(), 200, "{what}");
                for tenant in ["a", "b"] {
                    let shown = body.contains(&format!("\"tenant_id\":\"{tenant}\""));
                    assert_eq!(shown, seen.contains(&tenant), "{what}");
                }
            }
        }
    }
}

#[actix_web::test]
async fn with_enforced_tenancy_only_admins_and_single_tenants_may_leave_out_the_header() {
    let one = user_of(&["a"]);
    let two = user_of(&["a", "b"]);
    let all = Caller::of_all_tenants("ops");
    let proxy = Caller { tenants: Tenants::All, ..user_of(&[]) };
    let anyone = Caller::anyone();
    let tenants = "/api/v1/label/tenant_id/values?tenant_label=true";
    let only_b = format!("{COUNT}&tenant=b");
    for (caller, header, uri, seen) in [
        (&one, None, COUNT, Ok("a")),
        (&one, None, &only_b, Err(403)),
        (&one, None, tenants, Ok("a")),
        (&one, Some("a|b"), COUNT, Err(403)),
        (&two, None, COUNT, Err(401)),
        (&two, None, &only_b, Err(401)),
        (&two, None, tenants, Err(401)),
        (&proxy, None, &only_b, Err(401)),
        (&all, None, tenants, Ok("ab")),
        (&all, None, COUNT, Err(401)),
        (&all, None, "/api/v1/label/job/values", Err(401)),
        (&all, None, &only_b, Ok("b")),
        (&all, Some("a"), &only_b, Err(400)),
        (&all, Some("a"), tenants, Ok("a")),
        (&anyone, None, &only_b, Err(401)),
        (&anyone, None, tenants, Err(401)),
        (&anyone, Some("a"), &only_b, Err(400)),
        (&anyone, Some("a|b"), COUNT, Ok("ab")),
        (&anyone, Some("a|b"), &only_b, Ok("b")),
        (&anyone, Some("a|"), COUNT, Err(400)),
    ] {
        let mut request = test::TestRequest::get().uri(uri);
        if let Some(header) = header {
            request = request.insert_header(("X-Team", header));
        }
        let (status, body) = call_as(enforced(), request, caller.clone()).await;
        let shown: String =
            ["a", "b"].into_iter().filter(|name| body.contains(&format!("\"{name}\""))).collect();
        let found = if status.is_success() { Ok(shown.as_str()) } else { Err(status.as_u16()) };
        assert_eq!(found, seen, "{:?} {header:?} {uri}: {body}", caller.tenants);
    }
}

#[actix_web::test]
async fn flags_are_shown_only_to_callers_who_may_see_all_tenants() {
    for (is_enforced, caller, is_shown) in [
        (false, Caller::anyone(), true),
        (true, Caller::anyone(), false),
        (false, user_of(&["a"]), false),
        (true, Caller { tenants: Tenants::All, ..user_of(&[]) }, true),
    ] {
        let parts = if is_enforced { enforced() } else { parts(three(&[1])) };
        let flags = web::Data::new(status::ShownFlags::of(&config::Config::default()));
        let app = App::new().app_data(web::Data::new(QueryApi::new(parts))).app_data(flags);
        let app = test::init_service(app.configure(configure)).await;
        let request = test::TestRequest::get().uri("/api/v1/status/flags");
        let body: Value =
            test::call_and_read_body_json(&app, as_caller(request, caller.clone())).await;
        assert_eq!(body["data"] != json!({}), is_shown, "{is_enforced} {caller:?}: {body}");
    }
}
