apiVersion: v2
name: flux2
version: 0.0.0 # replaced by the declared version when the lab packs the chart
appVersion: 2.8.5
description: A minimal stand-in for the Flux chart, for use in the lab
type: application
