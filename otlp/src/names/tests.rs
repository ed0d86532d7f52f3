//! Tables of names, as Prometheus 3.17 gives them.

use super::Role::*;
use super::*;

fn name(name: &str, unit: &str, role: Role, strategy: Strategy) -> String {
    let mut made = MetricName::default();
    made.set(name, unit, role, strategy).map_or_else(|_| "error".to_owned(), |()| made.name)
}

#[test]
fn each_strategy_has_its_own_name() {
    let names = Strategy::ALL.map(|strategy| name("queue.sent", "By", Counter, strategy));
    let expected = ["queue_sent_bytes_total", "queue_sent", "queue.sent_bytes_total", "queue.sent"];
    assert_eq!(names, expected);
}

#[test]
fn the_default_escapes_and_adds_unit_and_type() {
    for (given, unit, role, expected) in [
        ("http.server.duration", "s", Other, "http_server_duration_seconds"),
        ("disk.io", "By/s", Gauge, "disk_io_bytes_per_second"),
        ("speed", "m/m", Gauge, "speed_meters_per_minute"),
        ("jobs", "{job}", Counter, "jobs_total"),
        ("jobs", "{job}/h", Gauge, "jobs_per_hour"),
        ("jobs", "1/s", Gauge, "jobs_per_second"),
        ("jobs", "s/{job}", Gauge, "jobs_seconds"),
        ("cpu.use", "1", Gauge, "cpu_use_ratio"),
        ("cpu.use", "1", Other, "cpu_use"),
        ("ratio.of.hits", "1", Gauge, "of_hits_ratio"),
        ("total.sent.total", "By", Counter, "sent_bytes_total"),
        ("total.sent", "", Gauge, "total_sent"),
        ("bytes.sent", "By", Other, "bytes_sent"),
        ("sent_per_second", "1/s", Other, "sent_per_second_per_second"),
        ("__a..b__c:d--", "", Other, "a_b_c:d"),
        ("5xx", "%", Gauge, "_5xx_percent"),
        ("größe", " KiBy ", Gauge, "gr_e_kibibytes"),
        ("heat", "°F", Gauge, "heat_F"),
        ("flow", "[gal]", Gauge, "flow_gal_"),
        ("flow", "[gal]/[day]", Gauge, "flow_gal_per_day"),
        ("flow", "l/°", Gauge, "flow_l"),
        ("", "s", Gauge, "seconds"),
        ("", "", Gauge, "error"),
        ("._.", "", Gauge, "error"),
    ] {
        let found = name(given, unit, role, Strategy::UnderscoreEscapingWithSuffixes);
        assert_eq!(found, expected, "{given} in {unit}");
    }
}

#[test]
fn without_suffixes_underscores_stay() {
    for (given, expected) in
        [("_a..b__c.", "_a_b__c"), ("5xx", "_5xx"), ("__", "__"), ("_._", "error"), (".", "error")]
    {
        let found = name(given, "s", Counter, Strategy::UnderscoreEscapingWithoutSuffixes);
        assert_eq!(found, expected, "{given}");
    }
}

#[test]
fn without_escaping_suffixes_come_once_and_in_order() {
    for (given, unit, role, expected) in [
        ("sent.total", "By", Counter, "sent_bytes_total"),
        ("sent.bytes", "By", Counter, "sent.bytes_total"),
        ("sent.per_second", "By/s", Gauge, "sent_bytes_per_second"),
        ("subtotal", "", Counter, "su_total"),
        ("total", "", Counter, "total_total"),
        ("hit.ratio", "1", Gauge, "hit_ratio"),
        ("wärme", "°F", Gauge, "wärme_°F"),
        ("", "", Gauge, "error"),
    ] {
        let found = name(given, unit, role, Strategy::NoUtf8EscapingWithSuffixes);
        assert_eq!(found, expected, "{given} in {unit}");
    }
}

#[test]
fn the_unit_of_metadata_is_in_words() {
    for (unit, expected) in [
        ("ms", "milliseconds"),
        ("By/s", "bytes_per_second"),
        ("{job}/mo", "per_month"),
        ("1", ""),
        ("[gal]", "gal"),
        ("furlong/fortnight", "furlong_per_fortnight"),
    ] {
        let mut made = MetricName::default();
        made.set("m", unit, Gauge, Strategy::NoTranslation).unwrap();
        assert_eq!(made.unit, expected, "{unit}");
    }
}

fn label(key: &str, settings: &Settings) -> String {
    let mut out = b"before".to_vec();
    let made = put_label_name(&mut out, key.as_bytes(), settings);
    made.map_or_else(|_| "error".to_owned(), |()| String::from_utf8(out.split_off(6)).unwrap())
}

#[test]
fn label_names_follow_both_switches() {
    let plain = Settings {
        label_name_underscore_sanitization: false,
        label_name_preserve_multiple_underscores: false,
        ..Settings::default()
    };
    for (key, by_default, without_both) in [
        ("http.route", "http_route", "http_route"),
        ("a:b..c", "a_b__c", "a_b_c"),
        ("größe", "gr__e", "gr_e"),
        ("2nd", "key_2nd", "key_2nd"),
        ("_own", "key_own", "_own"),
        ("__own", "__own", "_own"),
        ("__a..b__", "__a__b__", "__a_b__"),
        (".", "key_", "error"),
        ("..", "error", "error"),
        ("", "error", "error"),
    ] {
        assert_eq!(label(key, &Settings::default()), by_default, "{key}");
        assert_eq!(label(key, &plain), without_both, "{key}");
    }
    let utf8 = Settings { strategy: Strategy::NoTranslation, ..Settings::default() };
    assert_eq!([label("2.größe", &utf8), label("", &utf8)], ["2.größe", "error"]);
}
