//! Regular expressions, downsampling and memory of queries.
