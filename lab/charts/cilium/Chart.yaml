apiVersion: v2
name: cilium
version: 0.0.0 # replaced by the declared version when the lab packs the chart
description: A minimal stand-in for the Cilium chart, for use in the lab
type: application
