apiVersion: v2
name: sample
description: A chart whose upgrade can be made to fail.
version: 1.0.0
