#!/bin/sh
# What talhelper makes of the clusters here, which are invented. Its secrets are thrown away at once.
# Building it takes five minutes of a processor, so the result is committed.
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
  # The oldest cluster has an older key for its Secrets.
  case $cluster in */older/) made=v1.2 ;; *) made=v1.13 ;; esac
  talosctl gen secrets --force --output-file "$tools/secrets" --talos-version $made
  "$tools/talhelper" genconfig --offline-mode --no-gitignore --env-file talenv.yaml --secret-file "$tools/secrets"
  rm clusterconfig/talosconfig
  sed -i -E 's/^( +(crt|key|token|id|secret|secretboxEncryptionSecret|aescbcEncryptionSecret): )[^"].*/\1thrown-away/' clusterconfig/*
done
