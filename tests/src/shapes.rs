//! Shapes of code that make a reader jump, found line by line.

/// Whether `text` is names with commas between them, such as `a, mut b`.
fn is_list_of_names(text: &str) -> bool {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let mut names = text.split(", ").map(|name| name.strip_prefix("mut ").unwrap_or(name));
    text.contains(", ") && names.all(|name| !name.is_empty() && name.chars().all(is_name))
}

/// `let (a, b) = (x, y);`
pub fn is_parallel_let(line: &str) -> bool {
    let names = line.strip_prefix("let (").and_then(|rest| rest.split_once(") = ("));
    names.is_some_and(|(names, _)| is_list_of_names(names))
}

/// `let f = |x| ..;`
pub fn is_named_closure(line: &str) -> bool {
    let Some((name, value)) = line.strip_prefix("let ").and_then(|rest| rest.split_once(" = "))
    else {
        return false;
    };
    let name = name.strip_prefix("mut ").unwrap_or(name);
    let value = value.strip_prefix("move ").unwrap_or(value);
    value.starts_with('|') && name.chars().all(|c| c.is_alphanumeric() || c == '_')
}

/// `(a, b): (A, B)` in the parameters of a function.
pub fn has_tuple_parameter(line: &str) -> bool {
    !line.starts_with("let ")
        && line.match_indices("): (").any(|(end, _)| {
            let before = &line[..end];
            let names = before.rfind('(').map_or("", |at| &before[at + 1..]);
            !before.contains('|') && is_list_of_names(names)
        })
}
