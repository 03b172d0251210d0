apiVersion: v2
name: weir
description: A gateway that applies filters and listers to a Pulsar cluster
type: application
# `make docs` writes both from Cargo.toml.
version: 4.0.0
appVersion: "4.0.0"
