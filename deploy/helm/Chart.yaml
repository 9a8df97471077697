apiVersion: v2
name: ticketing
description: A cluster of the distributed lock server Ticketing
type: application
version: 1.3.0
appVersion: 1.3.0
# Only Kubernetes 1.28 and newer tell each pod its number.
kubeVersion: ">=1.28.0-0"
