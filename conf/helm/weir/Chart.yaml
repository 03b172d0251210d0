apiVersion: v2
name: weir
description: A gateway that applies filters and listers to a Pulsar cluster
type: application
version: 0.1.0
appVersion: "0.1.0"
