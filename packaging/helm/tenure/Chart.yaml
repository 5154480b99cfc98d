apiVersion: v2
name: tenure
description: A quorum of Tenure nodes, for leader election
type: application
version: 0.1.11
appVersion: 0.1.11
kubeVersion: ">=1.29.0-0"
