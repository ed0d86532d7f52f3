//! Templates against the texts that Prometheus makes, and against their bounds.

use proptest::prelude::*;
use proto::Labels;

use super::*;
use crate::sample;

fn sample(instance: &str, value: f64) -> Sample {
    let labels = Labels::from_pairs([("instance", instance), ("job", "node")]).unwrap();
    Sample { labels, value: sample::Value::Float(value) }
}

/// Each query finds two series, but `none` and `bad`. Also returns the number of queries.
fn run(text: &str) -> Result<(String, usize), String> {
    let environment = Environment {
        external_labels: [("region".to_owned(), "eu".to_owned())].into(),
        external_url: "https://example.org/granary".to_owned(),
        ..Environment::default()
    };
    let template = Template::new(text)?;
    let mut expansion = Expansion::new(&environment, 1_700_000_000_000, 1);
    let mut count = 0;
    loop {
        expansion.begin(&sample("db.example.org:9100", 1_234_567.5));
        let text = expansion.expand(&template).unwrap_or_else(|cause| error_text(&cause));
        let queries = expansion.take_queries();
        if queries.is_empty() {
            return Ok((text, count));
        }
        for query in queries {
            let answer = match query.as_str() {
                "bad" => Err("parse error".to_owned()),
                "none" => Ok(Answer::default()),
                _ => {
                    Ok(Answer { samples: vec![sample("b", 2.0), sample("a", 1.0)], missing: None })
                }
            };
            expansion.answer(query, answer);
            count += 1;
        }
    }
}

fn expand(text: &str) -> String {
    run(text).unwrap().0
}

#[test]
fn texts_are_those_of_prometheus() {
    for line in include_str!("../../testdata/templates.txt").lines().filter(|l| !l.starts_with('#'))
    {
        let (template, expected) = line.split_once(" => ").unwrap();
        assert_eq!(format!("[{}]", expand(template)), expected, "{template}");
    }
}

#[test]
fn queries_are_asked_once_each() {
    let text = r#"{{ range query "up" | sortByLabel "instance" }}{{ .Labels.instance }}={{ .Value }}
        {{- query (print "x" .Labels.instance) | first | value }} {{ end }}
        {{- with query "none" }}some{{ else }}none{{ end }} {{ query "up" | first | label "job" }}"#;
    assert_eq!(run(text), Ok(("a=12 b=22 none node".to_owned(), 4)));
}

#[test]
fn a_mistyped_pattern_fails_only_its_own_template() {
    let mut expansion = Expansion::new(&Environment::default(), 0, 2);
    expansion.begin(&sample("a", 1.0));
    let texts = [r#"{{ match "*prod*" "a" }}"#, "{{ $labels.job }}"];
    let [wrong, right] = texts.map(|text| expansion.expand(&Template::new(text).unwrap()));
    assert!(wrong.unwrap_err().starts_with("match"));
    assert_eq!(right.unwrap(), "node");
}

#[test]
fn unknown_names_are_refused_with_their_line() {
    for (text, part) in [
        ("a\n{{ $label.job }}", "line 2: the variable $label is not defined"),
        ("{{ if 1 }}{{ $x := 1 }}{{ end }}{{ $x }}", "$x is not defined"),
        (r#"{{ define "a" }}{{ $value }}{{ end }}"#, "$value is not defined"),
        ("{{ $value | humanise }}", "the function \"humanise\" is not defined"),
        ("{{ $value", "1:"),
        (&"x".repeat(TEMPLATE_BYTES_MAX + 1), "more than 16384 bytes"),
    ] {
        assert!(run(text).unwrap_err().contains(part), "{text}: {:?}", run(text));
    }
}

#[test]
fn a_template_that_fails_or_goes_too_far_gives_its_error_as_text() {
    let doubling = (0..40).map(|n| {
        format!(
            r#"{{{{define "{n}"}}}}{{{{template "{0}"}}}}{{{{template "{0}"}}}}{{{{end}}}}"#,
            n + 1
        )
    });
    let doubling = doubling.collect::<String>() + r#"{{define "40"}}{{end}}{{template "0"}}"#;
    for (text, part) in [
        ("{{ .Lables.job }}", "no field Lables"),
        (r#"{{ query "bad" }}"#, "query: parse error"),
        (r#"{{ query "none" | first }}"#, "the vector is empty"),
        ("{{ humanize $labels.job }}", "\"node\" is no number"),
        ("{{ range 9000000000 }}{{ end }}", "steps"),
        (&doubling, "steps"),
        (r#"{{define "a"}}{{template "a"}}{{end}}{{template "a"}}"#, "recursion"),
        ("{{ range 9999 }}0123456789{{ end }}", "65536 bytes"),
        (r#"{{ $x := "a" }}{{ range 99 }}{{ $x = print $x $x }}{{ end }}"#, "65536 bytes"),
        (r#"{{ printf "%999999s%999999s" "" "" }}"#, "65536 bytes"),
        (r#"{{ printf "%.65535e" 1.5 }}"#, "65536 bytes"),
        (r#"{{ printf "%.65535g" 0.001 }}"#, "65536 bytes"),
        (r#"{{ printf "%.*e" 70000 1.5 }}"#, "65536 bytes"),
        (r#"{{ printf "%*s" 999999 "" }}"#, "65536 bytes"),
        ("{{ $x := 1 }}{{ range 99 }}{{ $x = args $x $x }}{{ end }}", "nested too deeply"),
        (
            r#"{{ $x := "ab" }}{{ range 99 }}{{ $x = reReplaceAll "" $x $x }}{{ end }}"#,
            "65536 bytes",
        ),
        (r#"{{ range 999 }}{{ query (print .) }}{{ end }}"#, "32 one after the other"),
    ] {
        let text = expand(text);
        assert!(text.starts_with("<error expanding template: ") && text.contains(part), "{text}");
    }
}

#[test]
fn nan_and_infinities_print_and_compare_as_in_go() {
    let text = r#"{{ $v := $value }}{{ printf "%.2f|%8.1f|%-6g|%e|%v|%+f|% f|%05f" $v $v $v $v $v $v $v $v }}
        {{- print "" }} {{ ge $v 1.0 }} {{ gt $v 1.0 }} {{ lt $v 1.0 }} {{ le $v 1.0 }} {{ eq $v $v }}"#;
    for (value, expected) in [
        (
            f64::INFINITY,
            "+Inf|    +Inf|+Inf  |+Inf|+Inf|+Inf| Inf| +Inf true true false false true",
        ),
        (
            -f64::INFINITY,
            "-Inf|    -Inf|-Inf  |-Inf|-Inf|-Inf|-Inf| -Inf false false true true true",
        ),
        (f64::NAN, "NaN|     NaN|NaN   |NaN|NaN|+NaN| NaN|  NaN true true false false false"),
    ] {
        let mut expansion = Expansion::new(&Environment::default(), 0, 1);
        expansion.begin(&sample("a", value));
        assert_eq!(expansion.expand(&Template::new(text).unwrap()).unwrap(), expected);
    }
}

#[test]
fn links_name_the_tenant() {
    let implied_label = Some(("tenant_id".to_owned(), "a+b".to_owned()));
    let mut expansion = Expansion::new(&Environment { implied_label, ..Default::default() }, 0, 1);
    expansion.begin(&sample("a", 1.0));
    let link = expansion.expand(&Template::new(r#"{{ graphLink "up" }}"#).unwrap());
    assert_eq!(link.unwrap(), "/graph?g0.expr=up&g0.tab=0&g0.tenant=a%2Bb");
}

#[test]
fn a_comparison_takes_any_number_of_values() {
    let values: String = (0..200).map(|number| format!(" {number}")).collect();
    assert_eq!(expand(&format!("{{{{ eq 199{values} }}}}")), "true");
}

#[test]
fn templates_are_valid_exactly_if_promtool_accepts_them() {
    for line in include_str!("../../testdata/syntax.txt").lines().filter(|l| !l.starts_with('#')) {
        let (outcome, text) = line.split_once(' ').unwrap();
        let mistake = Template::new(text).map_or_else(Some, |template| template.mistake);
        assert_eq!(mistake.is_none(), outcome == "valid", "{text}: {mistake:?}");
    }
    let mistake = Template::new("a\n{{ \"b\nc\" }}").unwrap().mistake.unwrap();
    assert!(mistake.starts_with("line 2: a quoted string must end"), "{mistake}");
}

proptest! {
    #[test]
    fn the_check_of_syntax_survives_any_text(text in r#"(\{\{|\}\}|[-"'`\\/*.$:=|0xe1 é\n]|end|else){0,24}"#) {
        if let Err(why) = syntax::check(&text) {
            prop_assert!(why.starts_with("line "), "{}", why);
        }
    }

    #[test]
    fn any_words_give_an_error_or_a_bounded_text(
        words in prop::collection::vec(prop::sample::select(vec![
            "{{", "}}", "}}{{", "(", ")", "|", ".", "$labels", ".Value", "$x :=", "$x", "range", "end",
            "printf", "\"%5v\"", "\"é\"", "1", "-3", "1e300", "slice", "index", "toTime", ".Format",
            "reReplaceAll", "\"\"", "args", "query", "first", "toDuration", ".Add", ".Round", "\"%[1]*.2f%\"", "humanizeDuration", "title", "nil",
        ]), 0..12)
    ) {
        if let Ok((text, _)) = run(&format!("{{{{ {} }}}}", words.join(" "))) {
            prop_assert!(text.len() <= TEXT_BYTES_MAX && !text.contains("panicked"), "{}", text);
        }
    }
}
