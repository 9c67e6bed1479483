# Comments on a pull request what it would do to the cluster.
# Setup and risks: docs/guides/ci.md in phoebe's repository.
name: Preview
on: pull_request

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event.number }}
  cancel-in-progress: true

env:
  BASE: ${{ github.event.pull_request.base.sha }}

defaults:
  run:
    working-directory: .

jobs:
  # Needs no credentials. For forks, the results appear only in the run's summary.
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - &checkout
        uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with: { fetch-depth: 0, persist-credentials: false }
      - &node
        uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with: { node-version: 26, package-manager-cache: false }
      - run: npm ci --ignore-scripts
      - run: npx --offline phoebe ci tools "$RUNNER_TEMP/tools" >> "$GITHUB_PATH"
      - run: npx --offline phoebe ci check "$RUNNER_TEMP/results" --base "$BASE"
      - run: npx --offline phoebe ci comment "$RUNNER_TEMP/results" >> "$GITHUB_STEP_SUMMARY"
        if: ${{ !cancelled() }}
      - &upload
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: ${{ !cancelled() }}
        with: { name: "${{ github.job }}", path: "${{ runner.temp }}/results" }

  # Reads the cluster's secrets. Do not add caches, artifacts or install scripts to it:
  # an unapproved job of the same pull request can write the first two.
  preview:
    if: vars.PREVIEW_STACK && github.event.pull_request.head.repo.full_name == github.repository
    # Its plan binds the upgrade after the merge, so it needs the same route to the nodes.
    runs-on: ${{ vars.UPGRADE_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 30
    environment: preview
    steps:
      - *checkout
      - *node
      - uses: pulumi/actions@8e5e406f4007fca908480587cb9893c07090f58d # v7.0.0
      - run: npm ci --ignore-scripts
      - run: npx --offline phoebe ci tools "$RUNNER_TEMP/tools" >> "$GITHUB_PATH"
      - run: npx --offline phoebe ci preview "$RUNNER_TEMP/results" --stack "$STACK"
        env:
          STACK: ${{ vars.PREVIEW_STACK }}
          PHOEBE_ALLOWED_SECRETS_COMMAND: ${{ vars.PREVIEW_SECRETS_COMMAND }}
          GITHUB_TOKEN: ${{ github.token }} # Pulumi downloads the Talos plugin from GitHub's API.
          PULUMI_BACKEND_URL: ${{ vars.PULUMI_BACKEND_URL }}
          PULUMI_ACCESS_TOKEN: ${{ secrets.PULUMI_ACCESS_TOKEN }}
          PULUMI_CONFIG_PASSPHRASE: ${{ secrets.PULUMI_CONFIG_PASSPHRASE }}
          OP_SERVICE_ACCOUNT_TOKEN: ${{ secrets.OP_SERVICE_ACCOUNT_TOKEN }}
          SOPS_AGE_KEY: ${{ secrets.SOPS_AGE_KEY }}
      - *upload

  # Only the base branch's code gets the token that can write.
  comment:
    needs: check
    if: ${{ !cancelled() && github.event.pull_request.head.repo.full_name == github.repository }}
    runs-on: ubuntu-24.04
    permissions: { contents: read, pull-requests: write }
    steps: &comment
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with: { ref: "${{ github.event.pull_request.base.sha }}", persist-credentials: false }
      - *node
      - run: npm ci --ignore-scripts
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with: { path: /tmp/results, merge-multiple: true }
      - run: npx --offline phoebe ci comment /tmp/results --pull-request ${{ github.event.number }}
        env:
          GITHUB_TOKEN: ${{ github.token }}

  comment-with-preview:
    needs: [comment, preview]
    if: ${{ !cancelled() && needs.preview.result != 'skipped' }}
    runs-on: ubuntu-24.04
    permissions: { contents: read, pull-requests: write }
    steps: *comment
