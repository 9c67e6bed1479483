module phoebe.dev/lab/tools/schematic-encoder

go 1.27.0

require go.yaml.in/yaml/v4 v4.0.0
