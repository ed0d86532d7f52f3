apiVersion: v2
name: granary
description: A distributed, multi-tenant store for Prometheus metrics
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.30.0-0"
keywords: [prometheus, metrics, thanos]
