# This workflow has not run on GitHub yet: see CONTRIBUTING.md#push-to-github.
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
  fast:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - &checkout
        uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          persist-credentials: false
      - &node
        uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 26
          cache: npm
      - run: npm test
      - run: npm run site

  integration:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - *checkout
      - *node
      - &go
        uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version-file: lab/tools/pulumi/go.mod # the module that needs the newest Go
          cache: false
      - run: npm run test:integration

  # The lab needs Linux, so this job runs no end-to-end tests.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - *checkout
      - *node
      - name: Add the loopback addresses that the tests use
        run: for address in $(node tests/support/loopback.ts); do sudo ifconfig lo0 alias "$address"; done
      - run: npm test
      - run: npm run test:integration

  # Compares sdks/talos.schema.json with the schema of the official Talos plugin.
  official-schema:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - *checkout
      - *node
      - uses: pulumi/actions@8e5e406f4007fca908480587cb9893c07090f58d # v7.0.0
      - name: Get the official schema
        env:
          GITHUB_TOKEN: ${{ github.token }}
        run: |
          plugin() { node -p "require('./sdks/talos/package.json').pulumi.$1"; }
          pulumi plugin install resource talos "$(plugin version)" --server "$(plugin server)"
          pulumi package get-schema "talos@$(plugin version)" > "$RUNNER_TEMP/talos.json"
      - run: TALOS_SCHEMA="$RUNNER_TEMP/talos.json" npm test -- schema

  # Each suite runs twice. If only its official job fails, the cause is an official Pulumi plugin.
  lab:
    name: ${{ matrix.suite }} (${{ matrix.plugins }} plugins)
    strategy:
      fail-fast: false
      matrix:
        suite: [e2e, extended]
        plugins: [stand-in, official]
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    env:
      SUITE: ${{ matrix.suite }}
      # A lab that cannot download builds its tools, and uses the stand-ins.
      LAB_PUBLISHERS: ${{ matrix.plugins == 'stand-in' && 'http://127.0.0.1:1' || '' }}
    steps:
      - *checkout
      - *node
      - *go
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: ~/.cache/phoebe/tools
          key: tools-${{ matrix.suite }}-${{ matrix.plugins }}-${{ runner.arch }}-${{ hashFiles('lab/tools/**') }}
      - run: npm run "test:$SUITE" -- tools
        env:
          GITHUB_TOKEN: ${{ github.token }} # Pulumi downloads the Talos plugin from GitHub's API.
      # The lab replaces a plugin that it cannot download by a short script.
      - name: Check that the plugins are the official ones
        if: matrix.plugins == 'official'
        run: |
          if find ~/.cache/phoebe/tools/home/plugins -name 'pulumi-resource-*' -size -2k | grep .; then
            echo "::error::These plugins could not be downloaded. The previous step says why."
            exit 1
          fi
      - run: npm run "test:$SUITE"
      # The other files of `npm run test:plugins` run in the job e2e.
      - name: Run the acceptance test in the lab
        if: matrix.suite == 'extended' && matrix.plugins == 'official'
        run: PATH="$PWD/.lab/commands:$PATH" npx --offline vitest run --project plugins acceptance
      # A lab's other files hold its keys.
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: ${{ !success() }}
        with:
          name: logs-${{ matrix.suite }}-${{ matrix.plugins }}-${{ github.run_attempt }}
          path: .lab/tests/**/*.log
          include-hidden-files: true
          retention-days: 14
