//! Tests of the program from outside, one behaviour a module. They share a binary because cargo
//! runs binaries in turn, and these tests mostly wait.

mod acceptance;
mod accidents;
mod alone;
mod bad_input;
mod blocks;
mod canceled_queries;
mod changes;
mod compressed_queries;
mod damage;
mod demo;
mod drain;
mod edges;
mod full_disk;
mod grafana;
mod idle_connections;
mod kill_node;
mod large_answers;
mod lose_disks;
mod meaning;
mod minio;
mod outage;
mod patterns;
mod promql;
mod promql_node;
mod queries;
mod recover;
mod released;
mod restart;
mod s3;
mod secrets;
mod series_id;
mod settings;
mod silent_connections;
mod users;
mod years;
