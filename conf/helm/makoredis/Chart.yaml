apiVersion: v2
name: makoredis
description: A Redis-compatible database with replicated, strictly serializable transactions
type: application
version: 0.11.0
appVersion: 0.11.0
# The disruption budget's `unhealthyPodEvictionPolicy` is on by default from this version.
kubeVersion: ">=1.27.0-0"
