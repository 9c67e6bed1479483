# Runs pulumi up after a merge. It is off until the repository variable UPGRADE_STACK is set.
# Setup and risks: docs/guides/ci.md#upgrade-on-merge in phoebe's repository.
name: Upgrade
# Add no pull request event: a fork could then start the job that has the cluster's keys.
on:
  push:
    branches: ["**"]
  workflow_dispatch: # Runs without a saved plan.

permissions:
  contents: read

env:
  PREVIEW_WORKFLOW: preview.yaml

defaults:
  run:
    working-directory: .

jobs:
  # Reads the cluster's secrets. Do not add caches or install scripts to it, and unpack no artifact.
  upgrade:
    if: vars.UPGRADE_STACK && github.ref == format('refs/heads/{0}', github.event.repository.default_branch)
    runs-on: ${{ vars.UPGRADE_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 360
    environment: upgrade
    permissions: { contents: read, actions: read, pull-requests: read }
    # A fork's workflow can join this group and cancel the job, so require approval for forks' runs.
    concurrency:
      group: ${{ github.workflow }}-${{ vars.UPGRADE_STACK }}
      cancel-in-progress: false
    outputs:
      pull-request: ${{ steps.merged.outputs.pull-request }}
      ending: ending-${{ github.run_attempt }}
    steps:
      # The branch's newest commit, so that a job that runs late or again applies no outdated files.
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with: { ref: "${{ github.ref }}", fetch-depth: 0, persist-credentials: false }
      - &node
        uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with: { node-version: 26, package-manager-cache: false }
      - uses: pulumi/actions@8e5e406f4007fca908480587cb9893c07090f58d # v7.0.0
      - run: npm ci --ignore-scripts
      - id: link # npm does not link the command of phoebe's own repository.
        run: ln -sf ../../cli/phoebe.mjs node_modules/.bin/phoebe
      - run: npx --offline phoebe ci tools "$RUNNER_TEMP/tools" >> "$GITHUB_PATH"
      - id: merged
        if: github.event_name == 'push'
        run: npx --offline phoebe ci merged "$RUNNER_TEMP/results" --workflow "$WORKFLOW" >> "$GITHUB_OUTPUT"
        env:
          # Only a preview of the same stack has a plan for this job.
          WORKFLOW: ${{ vars.PREVIEW_STACK == vars.UPGRADE_STACK && env.PREVIEW_WORKFLOW || '' }}
          GITHUB_TOKEN: ${{ github.token }}
      # With exec and without npx, the signal of a cancelled job reaches Pulumi.
      - id: up
        run: exec node_modules/.bin/phoebe ci up "$RUNNER_TEMP/results" --stack "$STACK" --snapshots "$SNAPSHOTS"
        env:
          STACK: ${{ vars.UPGRADE_STACK }}
          SNAPSHOTS: ${{ vars.UPGRADE_SNAPSHOTS }}
          PHOEBE_PLAN: ${{ steps.merged.outputs.plan }}
          GITHUB_TOKEN: ${{ github.token }} # Pulumi downloads the Talos plugin from GitHub's API.
          PULUMI_BACKEND_URL: ${{ vars.PULUMI_BACKEND_URL }}
          PULUMI_ACCESS_TOKEN: ${{ secrets.PULUMI_ACCESS_TOKEN }}
          PULUMI_CONFIG_PASSPHRASE: ${{ secrets.PULUMI_CONFIG_PASSPHRASE }}
          OP_SERVICE_ACCOUNT_TOKEN: ${{ secrets.OP_SERVICE_ACCOUNT_TOKEN }}
          SOPS_AGE_KEY: ${{ secrets.SOPS_AGE_KEY }}
      # Only encrypted snapshots are among the results.
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: always()
        with:
          name: snapshots-${{ github.run_attempt }}
          path: ${{ runner.temp }}/results/snapshots/*.sops
          if-no-files-found: ignore
      - run: npx --offline phoebe ci report "$RUNNER_TEMP/results" >> "$GITHUB_STEP_SUMMARY"
        if: always()
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: always()
        with:
          name: ending-${{ github.run_attempt }}
          path: ${{ runner.temp }}/results/up.*

  # Has the token that can write, and none of the cluster's secrets.
  comment:
    needs: upgrade
    if: always() && needs.upgrade.outputs.pull-request
    runs-on: ubuntu-24.04
    permissions: { contents: read, pull-requests: write }
    steps:
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with: { ref: "${{ github.ref }}", persist-credentials: false }
      - *node
      - run: npm ci --ignore-scripts
      # A pattern may match nothing, as after a job that stopped before pulumi up.
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with: { pattern: "${{ needs.upgrade.outputs.ending }}", path: /tmp/results, merge-multiple: true }
      - run: npx --offline phoebe ci report /tmp/results --pull-request "$NUMBER"
        env:
          NUMBER: ${{ needs.upgrade.outputs.pull-request }}
          GITHUB_TOKEN: ${{ github.token }}
