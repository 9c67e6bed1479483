apiVersion: v2
name: coredns
version: 0.0.0 # replaced by the declared version when the lab packs the chart
appVersion: 1.13.1
description: A minimal stand-in for the CoreDNS chart, for use in the lab
type: application
