//! `/debug/pprof/profile`: a CPU profile in the format of Go's pprof.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Once;
use std::time::Duration;

use actix_web::{HttpResponse, web};
use flate2::write::GzEncoder;
use pprof::{ProfilerGuard, ProfilerGuardBuilder, Report};
use proto::wire::{put_bytes_field, put_varint_field};
use serde::Deserialize;

const SAMPLES_PER_SECOND: u64 = 99;
const SECONDS: u64 = 30;
const SECONDS_MAX: u64 = 300;
/// Unwinding from a signal that interrupts these libraries can deadlock.
const UNSAFE_LIBRARIES: [&str; 4] = ["libc", "libgcc", "pthread", "vdso"];

/// Where the profiler may keep its temporary file. In a container, `/tmp` may be read-only.
pub struct ProfilerDirectory(pub PathBuf);

#[derive(Deserialize)]
struct Params {
    seconds: Option<String>,
}

/// Needs a `web::Data<ProfilerDirectory>`.
pub fn configure(config: &mut web::ServiceConfig) {
    config.route("/debug/pprof/profile", web::get().to(profile));
}

async fn profile(
    params: web::Query<Params>,
    directory: web::Data<ProfilerDirectory>,
) -> HttpResponse {
    let seconds = params.seconds.as_ref().map_or(Some(SECONDS), |text| text.parse().ok());
    let Some(seconds) = seconds.filter(|seconds| (1..=SECONDS_MAX).contains(seconds)) else {
        let text = format!("seconds must be a whole number from 1 to {SECONDS_MAX}\n");
        return HttpResponse::BadRequest().content_type("text/plain").body(text);
    };
    let recorded = async {
        let guard = web::block(move || start(&directory)).await??;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let report = web::block(move || guard.report().build().map(|report| encode(&report)));
        Ok::<_, Box<dyn std::error::Error>>(report.await???)
    };
    match recorded.await {
        Ok(body) => HttpResponse::Ok().content_type("application/octet-stream").body(body),
        Err(error) if matches!(error.downcast_ref(), Some(pprof::Error::Running)) => {
            HttpResponse::Conflict().body("another profile is being recorded\n")
        }
        Err(error) => HttpResponse::InternalServerError().body(format!("no profile: {error}\n")),
    }
}

fn start(directory: &ProfilerDirectory) -> Result<ProfilerGuard<'static>, pprof::Error> {
    static CLEARED: Once = Once::new();
    CLEARED.call_once(|| {
        // An earlier process may have left its file, or nothing.
        let _ = std::fs::remove_dir_all(&directory.0);
        let _ = tempfile::env::override_temp_dir(&directory.0);
    });
    std::fs::create_dir_all(&directory.0)?;
    let builder = ProfilerGuardBuilder::default().frequency(SAMPLES_PER_SECOND as i32);
    builder.blocklist(&UNSAFE_LIBRARIES).build()
}

/// A `perftools.profiles.Profile` that is being written. Its fields may come in any order.
#[derive(Default)]
struct Profile {
    bytes: Vec<u8>,
    strings: BTreeMap<String, u64>,
    /// Each function has one location, with the same ID.
    functions: BTreeMap<u64, u64>,
}

fn message(numbers: &[(u64, u64)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    numbers.iter().for_each(|(field, value)| put_varint_field(&mut bytes, *field, *value));
    bytes
}

impl Profile {
    fn string(&mut self, text: &str) -> u64 {
        let next = self.strings.len() as u64;
        *self.strings.entry(text.to_owned()).or_insert_with(|| {
            put_bytes_field(&mut self.bytes, 6, text.as_bytes());
            next
        })
    }

    fn value_type(&mut self, field: u64, kind: &str, unit: &str) {
        let value_type = message(&[(1, self.string(kind)), (2, self.string(unit))]);
        put_bytes_field(&mut self.bytes, field, &value_type);
    }

    fn location(&mut self, function: &str) -> u64 {
        let name = self.string(function);
        let id = self.functions.len() as u64 + 1;
        *self.functions.entry(name).or_insert_with(|| {
            put_bytes_field(&mut self.bytes, 5, &message(&[(1, id), (2, name)]));
            let mut location = message(&[(1, id)]);
            put_bytes_field(&mut location, 4, &message(&[(1, id)]));
            put_bytes_field(&mut self.bytes, 4, &location);
            id
        })
    }
}

fn encode(report: &Report) -> std::io::Result<Vec<u8>> {
    let period_ns = 1_000_000_000 / SAMPLES_PER_SECOND;
    let mut profile = Profile::default();
    profile.string("");
    profile.value_type(1, "samples", "count");
    profile.value_type(1, "cpu", "nanoseconds");
    profile.value_type(11, "cpu", "nanoseconds");
    profile
        .bytes
        .extend(message(&[(10, report.timing.duration.as_nanos() as u64), (12, period_ns)]));
    for (stack, count) in &report.data {
        let count = count.unsigned_abs() as u64;
        let symbols = stack.frames.iter().flatten();
        let mut fields = Vec::from_iter(symbols.map(|it| (1, profile.location(&it.name()))));
        fields.extend([(2, count), (2, count * period_ns)]);
        let mut sample = message(&fields);
        let thread = [(1, profile.string("thread")), (2, profile.string(&stack.thread_name))];
        put_bytes_field(&mut sample, 3, &message(&thread));
        put_bytes_field(&mut profile.bytes, 2, &sample);
    }
    let mut compressed = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    compressed.write_all(&profile.bytes)?;
    compressed.finish()
}
