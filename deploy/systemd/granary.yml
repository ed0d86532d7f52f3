# Settings of the node: its flags without the dashes. `granary config docs` explains them.
# As it is, this file runs a single node that listens on loopback.
#
# For a cluster, set these before the first start, name users in web.yml, and give all nodes the
# same /etc/granary/secret:
#
# grpc-address: 10.0.0.1:10901
# http-address: 10.0.0.1:10902
# remote-write.address: 10.0.0.1:19291
# cluster.secret-file: /etc/granary/secret
# cluster.seeds: [10.0.0.1:10901, 10.0.0.2:10901, 10.0.0.3:10901]
# cluster.bootstrap-expect: 3
#
# A bucket keeps samples for longer than tsdb.retention:
#
# objstore.config-file: /etc/granary/bucket.yml

tsdb.retention: 15d
