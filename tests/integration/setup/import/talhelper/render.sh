#!/bin/sh
# Regenerates the import fixtures: talhelper's output for the fictional clusters in this folder,
# with the secrets redacted. The output is committed, because talhelper takes minutes to build.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
tools=$(mktemp -d)
trap 'rm -rf "$tools"' EXIT
cd "$tools"
go mod init tools
go get -tool github.com/budimanjojo/talhelper/v3@v3.1.16
go build -o . github.com/budimanjojo/talhelper/v3
export WIREGUARD_KEY=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA= UPS_PASSWORD=invented
for cluster in "$here"/*/; do
  cd "$cluster"
  rm -rf clusterconfig
  # The oldest cluster encrypts Secrets with AES-CBC, as Talos did before 1.3.
  case $cluster in */older/) contract=v1.2 ;; *) contract=v1.13 ;; esac
  talosctl gen secrets --force --output-file "$tools/secrets" --talos-version $contract
  "$tools/talhelper" genconfig --offline-mode --no-gitignore --env-file talenv.yaml \
    --secret-file "$tools/secrets"
  rm clusterconfig/talosconfig
  keys='crt|key|token|id|secret|secretboxEncryptionSecret|aescbcEncryptionSecret'
  sed -i -E "s/^( +($keys): )[^\"].*/\1thrown-away/" clusterconfig/*
done
