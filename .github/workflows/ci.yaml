name: CI
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 24
          cache: npm
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version-file: lab/machines/go.mod
          cache-dependency-path: lab/**/go.sum
      # Pulumi, talosctl, etcd and Kubernetes, which are a gigabyte to download.
      - uses: actions/cache@0057852bfaa89a56745cba8c7296529d2fc39830 # v4.3.0
        with:
          path: ~/.cache/phoebe/tools
          key: tools-${{ runner.arch }}-${{ hashFiles('lab/tools/**') }}
      - run: npm ci
      - uses: pulumi/actions@8e5e406f4007fca908480587cb9893c07090f58d # v7.0.0
      # `npm test` compares it with sdks/talos.schema.json.
      - name: Get the official schema of the Talos package
        env:
          GITHUB_TOKEN: ${{ github.token }}
        run: |
          plugin() { node -p "require('./sdks/talos/package.json').pulumi.$1"; }
          pulumi plugin install resource talos "$(plugin version)" --server "$(plugin server)"
          pulumi package get-schema "talos@$(plugin version)" > "$RUNNER_TEMP/talos.json"
          echo "TALOS_SCHEMA=$RUNNER_TEMP/talos.json" >> "$GITHUB_ENV"
      - run: npm test
      - run: npm run site
      - run: npm run test:integration
      # The machines are simulated, and the Pulumi plugins are the official ones.
      - run: npm run test:e2e
        env:
          GITHUB_TOKEN: ${{ github.token }}
      - run: npm run test:extended
        env:
          GITHUB_TOKEN: ${{ github.token }}
      # The other files of `npm run test:plugins` have already run with the official plugins.
      - run: PATH="$PWD/.lab/commands:$PATH" npx --offline vitest run --project plugins acceptance
        env:
          GITHUB_TOKEN: ${{ github.token }}

  # The lab needs Linux, so this job runs no end-to-end tests.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 24
          cache: npm
      - run: npm test
      - name: Add the loopback addresses that the integration tests use
        run: |
          for address in 127.77.0.{1..9} 127.201.0.1; do sudo ifconfig lo0 alias "$address"; done
      - run: npm run test:integration
