//! Limits that apply to every tenant. Messages use the names in the comments.

use proto::remote_write::raw_labels;

/// Limits on the labels of one series. The names are Mimir's; its limit of 30 labels is too low for
/// Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LabelLimits {
    /// `max_label_names_per_series`
    pub names_max: usize,
    /// `max_label_name_length`
    pub name_bytes_max: usize,
    /// `max_label_value_length`
    pub value_bytes_max: usize,
    /// `max_labels_size_bytes`: all names and values together.
    pub bytes_max: usize,
}

/// The limits and other settings for the writes of one tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TenantLimits {
    pub labels: LabelLimits,
    /// `head_series_limit`: series in memory, added up over all nodes. Copies count.
    pub series_max: u64,
    /// `ingestion_rate`: samples a second, added up over all nodes.
    pub rate_max: u64,
    /// `ingestion_burst_size`: samples at once, added up over all nodes. `None`: by the rate.
    pub burst_max: Option<u64>,
    /// `size_bytes_limit` of a decompressed request.
    pub request_bytes_max: usize,
    /// `series_limit` of a request.
    pub request_series_max: usize,
    /// `samples_limit` of a request.
    pub request_samples_max: usize,
    /// `max_native_histogram_buckets` of one sample, without empty ones.
    pub histogram_buckets_max: usize,
    /// `max_exemplars` that are kept.
    pub exemplars_max: u64,
    /// `start_timestamps`, which overrides `--receive.start-timestamps`.
    pub start_timestamps: Option<bool>,
    /// `ingestion_tenant_shard_size`: its number of nodes, unless the leader decides.
    pub shard_size: Option<usize>,
    /// `max_global_series_per_metric`, without copies.
    pub metric_series_max: Option<u64>,
    /// `limit_exploding_metrics`
    pub limits_exploding_metrics: bool,
}

impl Default for TenantLimits {
    fn default() -> TenantLimits {
        TenantLimits {
            labels: LABEL_LIMITS,
            series_max: u64::MAX,
            rate_max: u64::MAX,
            burst_max: None,
            request_bytes_max: usize::MAX,
            request_series_max: usize::MAX,
            request_samples_max: usize::MAX,
            histogram_buckets_max: 1024,
            exemplars_max: 100_000,
            start_timestamps: None,
            shard_size: None,
            metric_series_max: None,
            limits_exploding_metrics: false,
        }
    }
}

/// `ingestion_burst_size` without a key, in seconds of the rate.
const BURST_SECONDS: u64 = 20;

impl TenantLimits {
    /// Samples that the tenant may send at once after a pause.
    pub(crate) fn burst_samples(&self) -> u64 {
        self.burst_max.unwrap_or(self.rate_max.saturating_mul(BURST_SECONDS))
    }
}

/// The limits on labels without a file.
pub const LABEL_LIMITS: LabelLimits = LabelLimits {
    names_max: 80,
    name_bytes_max: 1 << 10,
    value_bytes_max: 4 << 10,
    bytes_max: 16 << 10,
};

/// Fewest bytes of a label entry in a request: two for its tag and length, and three each for a
/// name and a value of one byte.
const ENTRY_BYTES_MIN: usize = 8;

/// A limit that the labels of a series exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OverLimit {
    /// Too many labels.
    #[error("{found} labels; at most {max} are allowed (max_label_names_per_series)")]
    Names { found: usize, max: usize },
    #[error("a label name of {found} bytes; at most {max} are allowed (max_label_name_length)")]
    Name { found: usize, max: usize },
    #[error("a label value of {found} bytes; at most {max} are allowed (max_label_value_length)")]
    Value { found: usize, max: usize },
    #[error("{found} bytes of labels; at most {max} are allowed (max_labels_size_bytes)")]
    Bytes {
        /// Length of all names and values.
        found: usize,
        max: usize,
    },
}

impl OverLimit {
    pub fn key(self) -> &'static str {
        match self {
            OverLimit::Names { .. } => "max_label_names_per_series",
            OverLimit::Name { .. } => "max_label_name_length",
            OverLimit::Value { .. } => "max_label_value_length",
            OverLimit::Bytes { .. } => "max_labels_size_bytes",
        }
    }
}

impl LabelLimits {
    /// Checks the encoded label entries of a series without an allocation. The check ends at an
    /// invalid entry, which the parser of the labels refuses later.
    ///
    /// # Errors
    /// The limit that is exceeded.
    #[inline]
    pub fn check(&self, entries: &[u8]) -> Result<(), OverLimit> {
        // So few bytes cannot exceed any limit.
        let harmless = self.names_max.saturating_mul(ENTRY_BYTES_MIN);
        let harmless = harmless.min(self.name_bytes_max).min(self.value_bytes_max);
        if entries.len() <= harmless.min(self.bytes_max) {
            return Ok(());
        }
        self.check_each(entries)
    }

    fn check_each(&self, entries: &[u8]) -> Result<(), OverLimit> {
        let mut names = 0;
        let mut bytes = 0;
        for (name, value) in raw_labels(entries).map_while(Result::ok) {
            if name.len() > self.name_bytes_max {
                return Err(OverLimit::Name { found: name.len(), max: self.name_bytes_max });
            }
            if value.len() > self.value_bytes_max {
                return Err(OverLimit::Value { found: value.len(), max: self.value_bytes_max });
            }
            // A label with an empty value does not count as a label.
            names += usize::from(!value.is_empty());
            bytes += name.len() + value.len();
        }
        if names > self.names_max {
            return Err(OverLimit::Names { found: names, max: self.names_max });
        }
        if bytes > self.bytes_max {
            return Err(OverLimit::Bytes { found: bytes, max: self.bytes_max });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::varint::put_uvarint;

    fn field(tag: u8, bytes: &[u8]) -> Vec<u8> {
        let mut out = vec![tag];
        put_uvarint(&mut out, bytes.len() as u64);
        out.extend_from_slice(bytes);
        out
    }

    /// Checks `count` labels whose names and values have these lengths.
    fn check(count: usize, name: usize, value: usize) -> Result<(), OverLimit> {
        let label = [field(0x0a, &vec![b'n'; name]), field(0x12, &vec![b'v'; value])].concat();
        LABEL_LIMITS.check(&field(0x0a, &label).repeat(count))
    }

    #[test]
    fn labels_up_to_each_limit_pass_and_the_first_beyond_it_is_named() {
        let table = [
            ((80, 9, 1), (81, 9, 1), "max_label_names_per_series"),
            ((80, 1, 1), (81, 1, 1), "max_label_names_per_series"),
            ((1, 1024, 1), (1, 1025, 1), "max_label_name_length"),
            ((1, 1, 4096), (1, 1, 4097), "max_label_value_length"),
            ((4, 4, 4092), (4, 5, 4092), "max_labels_size_bytes"),
        ];
        for (allowed, refused, limit) in table {
            assert_eq!(check(allowed.0, allowed.1, allowed.2), Ok(()), "{limit}");
            let over = check(refused.0, refused.1, refused.2).expect_err(limit).to_string();
            assert!(over.contains(limit), "{over}");
        }
    }
}
