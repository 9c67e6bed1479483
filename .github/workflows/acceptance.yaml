# NOT RUN YET. Each night three machines with the official Talos images live a cluster's life in QEMU.
name: Acceptance
on:
  schedule:
    - cron: "47 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: acceptance
  cancel-in-progress: true

defaults:
  run:
    shell: bash

jobs:
  qemu:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    env:
      # Pulumi asks GitHub's API for the Talos plugin, which answers few questions that are nobody's.
      GITHUB_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 24
          cache: npm
      - run: npm ci
      - name: Pulumi, of the version in package.json
        run: |
          npx pulumi version
          echo "$HOME/.pulumi/versions/$(node -p 'require("pulumi/package.json").version')/bin" >> "$GITHUB_PATH"
      - name: Check that the runner has Helm
        run: helm version
      - name: talosctl, of the Talos that is declared
        run: |
          version=$(sed -n 's/^ *phoebe:talosVersion: *//p' Pulumi.lab.yaml)
          echo "TALOS=$version" >> "$GITHUB_ENV"
          mkdir "$RUNNER_TEMP/bin" && cd "$RUNNER_TEMP/bin"
          curl -fsSL --remote-name-all "https://github.com/siderolabs/talos/releases/download/$version/"{talosctl-linux-amd64,sha256sum.txt}
          sha256sum --check --ignore-missing sha256sum.txt
          mv talosctl-linux-amd64 talosctl && chmod +x talosctl
          echo "$PWD" >> "$GITHUB_PATH"
      - name: Three machines in maintenance mode, with the first release of that minor version
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends qemu-system-x86 qemu-utils ovmf
          cd "$RUNNER_TEMP"
          # It writes machine configs to this folder, which nobody uses.
          sudo --preserve-env=HOME "$(command -v talosctl)" cluster create qemu --presets iso,maintenance --talos-version "${TALOS%.*}.0" \
            --controlplanes 3 --workers 0 --memory-controlplanes 3.5GiB --disks virtio:12GiB --talosconfig-destination "$RUNNER_TEMP/talosconfig"
      - name: A cluster's life
        run: |
          options=(--set "talosVersion=${TALOS%.*}.0")
          [ "$TALOS" = "${TALOS%.*}.0" ] || options+=(--to-talos "$TALOS")
          npm run acceptance -- 10.5.0.2 10.5.0.3 10.5.0.4 "${options[@]}"
      - name: What Pulumi and the machines said
        if: ${{ failure() }}
        run: |
          tail --lines 200 .acceptance/*/*.log
          sudo --preserve-env=HOME bash -c 'tail --lines 100 ~/.talos/clusters/*/*.log'
