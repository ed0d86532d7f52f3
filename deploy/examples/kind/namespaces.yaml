# The labels granary/write and granary/query let a namespace through granary's network policy.
apiVersion: v1
kind: Namespace
metadata:
  name: granary
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
apiVersion: v1
kind: Namespace
metadata:
  name: tenant-cluster
  labels:
    pod-security.kubernetes.io/enforce: restricted
    granary/write: "true"
    # Its Prometheus scrapes the nodes.
    granary/query: "true"
---
apiVersion: v1
kind: Namespace
metadata:
  name: tenant-a
  labels: {pod-security.kubernetes.io/enforce: restricted, granary/write: "true"}
---
apiVersion: v1
kind: Namespace
metadata:
  name: tenant-b
  labels: {pod-security.kubernetes.io/enforce: restricted, granary/write: "true"}
