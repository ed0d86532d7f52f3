//! The simulated operator uses every route that changes data or state. Commands go through these.

use tests::sources::files;

/// The last segment of each route that the operator leaves out, with the reason.
const EXCEPTIONS: [(&str, &str); 9] = [
    ("{hashring}", "the profile `changes` sets the replication factor"),
    ("forget", "simulated nodes need a bucket; the black-box tests `accidents` cover it"),
    ("reload", "it reads files, which the nodes also poll"),
    ("cancel", "it ends a query, and stores nothing"),
    ("session", "it changes nothing: the client keeps its session"),
    ("logout", "the same"),
    ("read", "it changes nothing"),
    ("receive_from_user", "simulated nodes have no users; with one, it is the route `receive`"),
    ("export", "the default profile sends OTLP"),
];

#[test]
fn the_operator_uses_each_route_that_changes_something() {
    let sources = files(&[".rs"]);
    let of_operator = sources.iter().filter(|it| it.path.starts_with("simulation/src/operator"));
    let operator: String = of_operator.map(|source| source.text.as_str()).collect();
    let mut routes = Vec::new();
    for source in sources.iter().filter(|source| source.path.starts_with("node/")) {
        for (_, line) in source.product_lines() {
            let changes = ["web::post()", "web::put()", "web::delete()", "\"/api/v1/admin/"];
            if changes.iter().any(|sign| line.contains(sign)) && !line.contains("//") {
                // A route without a literal path goes by the name of its handler.
                let handler = || line.rsplit('(').next()?.split(')').next();
                let path = line.split('"').nth(1).or_else(handler).unwrap_or(line);
                routes.extend(path.rsplit('/').next());
            }
        }
    }
    assert!(routes.contains(&"restore") && routes.contains(&"clean_tombstones"), "{routes:?}");
    let is_used =
        |last: &str| ['"', '?'].iter().any(|end| operator.contains(&format!("/{last}{end}")));
    routes.retain(|last| !is_used(last) && EXCEPTIONS.iter().all(|(known, _)| known != last));
    assert!(routes.is_empty(), "add a step to simulation/src/operator.rs for {routes:?}");
}
