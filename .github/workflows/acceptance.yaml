# Runs the acceptance test before a release, on three QEMU machines with the official Talos images.
# It also runs every night if the repository variable NIGHTLY_ACCEPTANCE is true.
# If WEEKLY_ACCEPTANCE is true, it runs every Monday with Talos's newest release and prerelease,
# and checks that phoebe still reads the newest Flux and the newest onedr0p/cluster-template.
# This workflow has not run on GitHub yet.
name: Acceptance
on:
  schedule:
    - cron: "47 3 * * *"
    - cron: "17 5 * * 1"
  workflow_dispatch:
    inputs:
      newest:
        description: Test the newest Talos, Flux and cluster-template, instead of the declared versions
        type: boolean
  workflow_call:
    inputs:
      ref:
        description: The commit to test
        type: string
        required: true

permissions:
  contents: read

concurrency:
  group: acceptance-${{ inputs.ref }}-${{ github.event.schedule || inputs.newest }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

jobs:
  versions:
    if: >-
      github.event_name != 'schedule'
      || (github.event.schedule == '47 3 * * *' && vars.NIGHTLY_ACCEPTANCE == 'true')
      || (github.event.schedule == '17 5 * * 1' && vars.WEEKLY_ACCEPTANCE == 'true')
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      runs: ${{ steps.choose.outputs.runs }}
    steps:
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          ref: ${{ inputs.ref }}
          persist-credentials: false
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 26
          cache: npm
      - run: npm ci --ignore-scripts
      - name: Choose the Talos versions
        id: choose
        env:
          GH_TOKEN: ${{ github.token }}
          NEWEST: ${{ github.event.schedule == '17 5 * * 1' || inputs.newest }}
        run: |
          target=$(sed -n 's/^ *phoebe:talosVersion: *//p' Pulumi.lab.yaml)
          [ "$NEWEST" != true ] || target=newest
          runs=$(gh release list --repo siderolabs/talos --exclude-drafts --limit 100 \
            --json tagName --jq '.[].tagName' | xargs node tests/acceptance/matrix.ts "$target")
          echo "runs=$runs" >> "$GITHUB_OUTPUT"

  # This job runs the template's own code, so it has no secret, and saves no cache.
  flux:
    needs: versions
    if: github.event.schedule == '17 5 * * 1' || inputs.newest
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          path: phoebe
          persist-credentials: false
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          repository: onedr0p/cluster-template
          path: template
          persist-credentials: false
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 26
          package-manager-cache: false
      - uses: pulumi/actions@8e5e406f4007fca908480587cb9893c07090f58d # v7.0.0
      - name: Install phoebe and its tools
        working-directory: phoebe
        run: |
          npm ci
          npx --offline phoebe ci tools /tmp/tools >> "$GITHUB_PATH"
      - name: Compare the fields of Flux's newest API with phoebe's lists
        working-directory: phoebe
        run: FLUX_SCHEMA=latest npx --offline vitest run --project e2e flux-schema
      - uses: jdx/mise-action@52c224d3fd1306f28093070a2459b5ad26d3fcf7 # v5.8.0
        if: ${{ !cancelled() }}
        with:
          working_directory: template
          cache: false
      - name: Fill in the template with one of its own examples, and import it
        if: ${{ !cancelled() }}
        working-directory: template
        run: |
          mise run init
          cp .github/template-tests/valid/private.toml cluster.toml
          echo '{"AccountTag":"a","TunnelSecret":"a","TunnelID":"a"}' > cloudflare-tunnel.json
          mise run configure
          node ../phoebe/tests/acceptance/import-repository.ts .

  qemu:
    needs: versions
    strategy:
      fail-fast: false
      matrix:
        run: ${{ fromJSON(needs.versions.outputs.runs) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    env:
      # Pulumi downloads the Talos plugin from GitHub's API, which limits anonymous requests.
      GITHUB_TOKEN: ${{ github.token }}
      FROM: ${{ matrix.run.from }}
      TO: ${{ matrix.run.to }}
      ALLOW: ${{ matrix.run.allow }}
    steps:
      # Three machines of 3 GiB and an idle one, beside Pulumi. A private repository's runner has half of this.
      - name: Check the runner's size
        run: |
          cores=$(nproc)
          memory=$(awk '/^MemTotal/ { printf "%d", $2 / 1e6 }' /proc/meminfo)
          kvm=$([ -c /dev/kvm ] && echo with || echo without)
          if [ "$cores" -lt 4 ] || [ "$memory" -lt 15 ] || [ "$kvm" = without ]; then
            echo "::error::This runner has $cores cores and $memory GB of memory, $kvm KVM. The" \
              "test needs 4 cores, 16 GB and KVM. Make the repository public, or set runs-on in" \
              "acceptance.yaml to a larger runner."
            exit 1
          fi
      # An upgrade unpacks an installer beside etcd and the API server.
      - name: Add swap
        run: |
          sudo fallocate --length 8GiB /mnt/acceptance-swap
          sudo chmod 600 /mnt/acceptance-swap
          sudo mkswap /mnt/acceptance-swap
          sudo swapon /mnt/acceptance-swap
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          ref: ${{ inputs.ref }}
          persist-credentials: false
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 26
          cache: npm
      - run: npm ci
      - uses: pulumi/actions@8e5e406f4007fca908480587cb9893c07090f58d # v7.0.0
      # talosctl is that of the newest Talos that a stack file declares.
      - name: Install the tools
        run: |
          sed -i "s/^\( *phoebe:talosVersion: *\).*/\1$TO/" Pulumi.lab.yaml
          npx --offline phoebe ci tools /tmp/tools >> "$GITHUB_PATH"
          git restore Pulumi.lab.yaml
      - name: Start three machines in maintenance mode
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends qemu-system-x86 qemu-utils ovmf
          cd "$RUNNER_TEMP"
          # talosctl writes machine configs to this folder. They are not used.
          # It gives a second disk only to workers, so the test runs on those, whatever their role
          # there. It also insists on a control plane machine, which stays idle at 10.5.0.2.
          sudo --preserve-env=HOME "$(command -v talosctl)" cluster create qemu \
            --presets iso,maintenance --talos-version "$FROM" \
            --controlplanes 1 --memory-controlplanes 1GiB \
            --workers 3 --memory-workers 3GiB --disks virtio:12GiB,virtio:2GiB \
            --state "$RUNNER_TEMP/machines" \
            --talosconfig-destination "$RUNNER_TEMP/talosconfig"
      - name: Run the acceptance test
        run: |
          options=(--disk /dev/vda --data-disk /dev/vdb)
          options+=(--set "talosVersion=$FROM" --set "allow=$ALLOW")
          [ "$FROM" = "$TO" ] || options+=(--to-talos "$TO")
          kubernetes=$(sed -n 's/^ *phoebe:kubernetesVersion: *//p' Pulumi.lab.yaml)
          minor=$(cut -d. -f2 <<< "$kubernetes")
          options+=(--set "kubernetesVersion=v1.$((minor - 1)).0" --to-kubernetes "$kubernetes")
          npm run acceptance -- 10.5.0.3 10.5.0.4 10.5.0.5 "${options[@]}"
      - name: Make the machines' console logs readable
        if: ${{ !success() }}
        run: |
          mkdir -p .acceptance/consoles
          sudo find "$RUNNER_TEMP/machines" -name '*.log' \
            -exec install --mode 644 --target-directory .acceptance/consoles {} + || true
      # The other files in .acceptance hold the cluster's keys.
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: ${{ !success() }}
        with:
          name: logs-acceptance-${{ strategy.job-index }}-${{ github.run_attempt }}
          path: .acceptance/*/*.log
          include-hidden-files: true
          retention-days: 14
