//! The services `Store` and `Info`, as `build.rs` generates them, and their messages. Two of these
//! need a field that the released ones in `proto::thanos` cannot get.

pub(super) use proto::thanos::info::InfoRequest;
use proto::thanos::info::{ExemplarsInfo, MetricMetadataInfo, StatusInfo, StoreInfo};
use proto::thanos::{Aggr, LabelMatcher, PartialResponseStrategy, ZLabelSet};
pub(super) use proto::thanos::{
    LabelNamesRequest, LabelNamesResponse, LabelValuesRequest, LabelValuesResponse, SeriesResponse,
};

include!(concat!(env!("OUT_DIR"), "/thanos.Store.rs"));
include!(concat!(env!("OUT_DIR"), "/thanos.info.Info.rs"));

/// [`proto::thanos::SeriesRequest`] with `shard_info`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SeriesRequest {
    #[prost(int64, tag = "1")]
    pub min_time: i64,
    #[prost(int64, tag = "2")]
    pub max_time: i64,
    #[prost(message, repeated, tag = "3")]
    pub matchers: Vec<LabelMatcher>,
    #[prost(int64, tag = "4")]
    pub max_resolution_window: i64,
    #[prost(enumeration = "Aggr", repeated, tag = "5")]
    pub aggregates: Vec<i32>,
    #[prost(bool, tag = "6")]
    pub partial_response_disabled: bool,
    #[prost(enumeration = "PartialResponseStrategy", tag = "7")]
    pub partial_response_strategy: i32,
    #[prost(bool, tag = "8")]
    pub skip_chunks: bool,
    /// Set if the call is for one shard of a query. Its fields do not matter here.
    #[prost(message, optional, tag = "13")]
    pub shard_info: Option<()>,
    #[prost(string, repeated, tag = "14")]
    pub without_replica_labels: Vec<String>,
    #[prost(int64, tag = "15")]
    pub limit: i64,
    #[prost(int64, tag = "16")]
    pub response_batch_size: i64,
}

/// [`proto::thanos::info::InfoResponse`] with `label_sets`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct InfoResponse {
    #[prost(message, repeated, tag = "1")]
    pub label_sets: Vec<ZLabelSet>,
    #[prost(string, tag = "2")]
    pub component_type: String,
    #[prost(message, optional, tag = "3")]
    pub store: Option<StoreInfo>,
    #[prost(message, optional, tag = "5")]
    pub metric_metadata: Option<MetricMetadataInfo>,
    #[prost(message, optional, tag = "7")]
    pub exemplars: Option<ExemplarsInfo>,
    #[prost(message, optional, tag = "9")]
    pub status: Option<StatusInfo>,
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn a_request_for_series_keeps_all_released_fields() {
        let released = proto::thanos::SeriesRequest {
            min_time: -1,
            max_time: 2,
            matchers: vec![LabelMatcher { name: "job".to_owned(), ..LabelMatcher::default() }],
            max_resolution_window: 4,
            aggregates: vec![Aggr::Counter.into()],
            partial_response_disabled: true,
            partial_response_strategy: PartialResponseStrategy::Abort.into(),
            skip_chunks: true,
            without_replica_labels: vec!["replica".to_owned()],
            limit: 15,
            response_batch_size: 16,
        };
        let bytes = released.encode_to_vec();
        let request = SeriesRequest::decode(&*bytes).unwrap();
        assert_eq!(request.encode_to_vec(), bytes);
        assert_eq!(request.shard_info, None);
    }
}
