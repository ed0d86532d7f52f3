//! Series keep Prometheus' meaning.
