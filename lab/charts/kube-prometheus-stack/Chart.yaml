apiVersion: v2
name: kube-prometheus-stack
description: A stand-in for the lab, with the most common CRDs and no workloads
version: 0.0.0
