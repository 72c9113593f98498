apiVersion: v2
name: felix
description: A log server that speaks the Kafka protocol
type: application
version: 0.5.0-dev
appVersion: "0.5.0-dev"
kubeVersion: ">=1.25.0-0"
