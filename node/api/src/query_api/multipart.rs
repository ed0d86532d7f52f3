//! Reads the fields of a form in `multipart/form-data` (RFC 7578).

/// Names and values of the fields, without files. The error says what the form lacks.
pub(crate) fn fields(
    content_type: &str,
    body: &str,
) -> Result<Vec<(String, String)>, &'static str> {
    let boundary = parameter(content_type, "boundary").filter(|boundary| !boundary.is_empty());
    let boundary = boundary.ok_or("its Content-Type names no boundary")?;
    let delimiter = format!("\r\n--{boundary}");
    // The first delimiter needs no line break before it.
    let body = format!("\r\n{body}");
    let mut fields = Vec::new();
    for part in body.split(&delimiter).skip(1) {
        if part.starts_with("--") {
            return Ok(fields);
        }
        let (head, value) = part.split_once("\r\n\r\n").ok_or("a part has no empty line")?;
        let mut headers = head.lines().filter_map(|line| line.split_once(':'));
        let disposition =
            headers.find(|(name, _)| name.eq_ignore_ascii_case("content-disposition"));
        let (_, disposition) = disposition.ok_or("a part has no Content-Disposition")?;
        let name = parameter(disposition, "name").ok_or("a part has no name")?;
        if parameter(disposition, "filename").is_none_or(str::is_empty) {
            fields.push((name.to_owned(), value.to_owned()));
        }
    }
    Err("its last boundary is missing")
}

/// A parameter of a header, without its quotes. No boundary and no name of ours has a `;`.
fn parameter<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    let mut all = header.split(';').filter_map(|parameter| parameter.split_once('='));
    let (_, value) = all.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
    Some(value.trim().trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const TYPE: &str = "multipart/form-data; charset=utf-8; Boundary=\"=X=\"";

    fn part(parameters: &str, value: &str) -> String {
        format!("--=X=\r\ncontent-disposition: form-data; {parameters}\r\n\r\n{value}\r\n")
    }

    #[test]
    fn files_and_the_text_around_the_parts_are_skipped() {
        let file = part("name=\"query\"; filename=\"q\"", "down");
        let body = format!("before\r\n{file}{}--=X=--\r\nafter", part("name=query", "up"));
        assert_eq!(fields(TYPE, &body), Ok(vec![("query".to_owned(), "up".to_owned())]));
        assert!(fields("multipart/form-data", &body).unwrap_err().contains("no boundary"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_whole_form_gives_its_fields_and_a_cut_one_an_error(
            sent in prop::collection::vec(("[a-z_\\[\\]]{1,9}", "[-a\"=;:ü \r\n]{0,30}"), 0..5),
            cut: prop::sample::Index,
        ) {
            let parts = sent.iter().map(|(name, value)| part(&format!("name=\"{name}\""), value));
            let body = parts.collect::<String>() + "--=X=--";
            prop_assert_eq!(fields(TYPE, &body), Ok(sent));
            let end = body.floor_char_boundary(cut.index(body.len()));
            prop_assert!(fields(TYPE, &body[..end]).is_err());
        }
    }
}
