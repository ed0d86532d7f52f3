//! The test of access by label knows every route.

use tests::sources::files;

/// Routes in a scope lack its prefix, so their ends are compared.
fn is_tested(route: &str, tested: &str) -> bool {
    let words = tested.split([' ', '\n', '"', '?', ',']).map(|word| word.trim_end_matches('.'));
    words.into_iter().any(|word| {
        let mut own = word.rsplit('/');
        let mut known = route.trim_start_matches('/').rsplit('/');
        word.starts_with('/')
            && known.all(|part| own.next().is_some_and(|own| own == part || part.starts_with('{')))
    })
}

#[test]
fn a_restricted_user_is_tested_on_each_route() {
    let sources = files(&[".rs"]);
    let test = sources.iter().find(|it| it.path.ends_with("black_box/users/selectors.rs")).unwrap();
    let mut routes = Vec::new();
    for source in sources.iter().filter(|source| source.path.starts_with("node/")) {
        for (_, line) in source.product_lines() {
            let signs = [".route(\"", "web::resource(\"", "\"/thanos.", "\"/api/v1/admin/tsdb/d"];
            if signs.iter().any(|sign| line.contains(sign)) {
                routes.extend(line.split('"').nth(1).filter(|route| route.starts_with('/')));
            }
        }
    }
    assert!(
        routes.contains(&"/federate") && routes.contains(&"/thanos.Store/Series"),
        "{routes:?}"
    );
    assert!(!is_tested("/api/v1/granary/new", &test.text));
    routes.retain(|route| !is_tested(route, &test.text));
    assert!(routes.is_empty(), "add {routes:?} to {}", test.path);
}
