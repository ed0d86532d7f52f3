//! Statistics of a query in JSON.

use serde_json::json;

use crate::result::{QueryResult, Timings};

/// Writes `,"stats":{…}`.
pub(super) fn write_stats(timings: &Timings, result: &QueryResult, out: &mut Vec<u8>) {
    let QueryResult { samples, pieces, ref more_stats, .. } = *result;
    let Timings { queue, preparation, evaluation } = *timings;
    let mut stats = json!({
        "timings": {
            "evalTotalTime": preparation + evaluation,
            "resultSortTime": 0.0,
            "queryPreparationTime": preparation,
            "innerEvalTime": evaluation,
            "execQueueTime": queue,
            "execTotalTime": queue + preparation + evaluation,
        },
        "samples": {
            "totalQueryableSamples": samples.total,
            "samplesRead": samples.read,
            "peakSamples": samples.peak,
        },
    });
    if pieces > 1 {
        stats["pieces"] = pieces.into();
    }
    for (key, value) in more_stats {
        stats[key] = value.clone();
    }
    out.extend_from_slice(b",\"stats\":");
    out.extend_from_slice(stats.to_string().as_bytes());
}
