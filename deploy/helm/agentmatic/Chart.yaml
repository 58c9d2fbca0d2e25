apiVersion: v2
name: agentmatic
description: Workers that execute runs of agent graphs, for a coordinator or as peers.
type: application
version: 0.9.0
appVersion: 0.9.0
kubeVersion: ">=1.30.0-0"
