apiVersion: v2
name: tenure
description: A quorum of Tenure nodes, for leader election
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.29.0-0"
