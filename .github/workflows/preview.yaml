# What a pull request changes. docs/preview.md says what has to be set up, and what it means that the root CA gets into CI.
name: Preview
on: pull_request

permissions: {}

concurrency:
  group: preview-${{ github.event.pull_request.number }}
  cancel-in-progress: true

# With this shell a step fails where any part of a pipe does.
defaults:
  run:
    shell: bash

env:
  RUN_URL: ${{ github.server_url }}/${{ github.repository }}/actions/runs/${{ github.run_id }}

jobs:
  # Needs no credentials, and so is there for a fork's pull request too: in the run's summary.
  rendered:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 24
          cache: npm
      - run: npm ci
      - name: talosctl, of the newest Talos that is declared
        run: |
          version=$(sed -n 's/^ *phoebe:talosVersion: *//p' Pulumi.*.yaml | sort -V | tail -1)
          # The version becomes part of a URL, where "../" would select another repository.
          [[ $version =~ ^v[0-9][0-9a-z.-]*$ ]] || { echo "Invalid phoebe:talosVersion" >&2; exit 1; }
          mkdir "$RUNNER_TEMP/bin" && cd "$RUNNER_TEMP/bin"
          curl -fsSL --remote-name-all "https://github.com/siderolabs/talos/releases/download/$version/"{talosctl-linux-amd64,sha256sum.txt}
          sha256sum --check --ignore-missing sha256sum.txt
          mv talosctl-linux-amd64 talosctl && chmod +x talosctl
          echo "$PWD" >> "$GITHUB_PATH"
      - run: mkdir results
      - name: Validation
        run: npx phoebe validate 2>&1 | tee results/validation.txt
      - name: Machine configs
        env:
          BASE: ${{ github.event.pull_request.base.sha }}
        run: npx phoebe render --diff "$BASE" 2>&1 | tee results/rendered.diff
      - name: Summary
        if: ${{ !cancelled() }}
        run: node .github/comment.ts results >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@330a01c490aca151604b8cf639adc76d48f6c5d4 # v5.0.0
        if: ${{ !cancelled() }}
        with:
          name: rendered
          path: results

  # The change happens in a lab, on top of the stack as the base branch has it. No credentials either.
  rehearsed:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 24
          cache: npm
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version-file: lab/machines/go.mod
          cache-dependency-path: lab/**/go.sum
      - uses: actions/cache@0057852bfaa89a56745cba8c7296529d2fc39830 # v4.3.0
        with:
          path: .lab/tools
          key: tools-${{ runner.arch }}-${{ hashFiles('lab/tools/**/go.sum') }}
      - run: npm ci
      - run: mkdir results
      - name: Rehearsal
        env:
          BASE: ${{ github.event.pull_request.base.sha }}
          STACK: ${{ vars.PREVIEW_STACK || 'lab' }}
          GITHUB_TOKEN: ${{ github.token }}
        run: npx phoebe rehearse --stack "$STACK" --no-data --from "$BASE" | tee results/rehearsal.txt
      - name: Summary
        if: ${{ !cancelled() }}
        run: node .github/comment.ts results >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@330a01c490aca151604b8cf639adc76d48f6c5d4 # v5.0.0
        if: ${{ !cancelled() }}
        with:
          name: rehearsal
          path: results

  # Reads the cluster's secrets: never for a fork, and only where the repository's variable says so. It takes no cache and no artifact, which another job of
  # the same pull request could have filled, and runs no installation script.
  preview:
    if: ${{ vars.PREVIEW_STACK != '' && github.event.pull_request.head.repo.full_name == github.repository }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: preview
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 24
          package-manager-cache: false
      - run: npm ci --ignore-scripts
      - name: The packages of programs that make machines
        run: for lock in stacks/*/package-lock.json; do [ ! -e "$lock" ] || npm ci --ignore-scripts --prefix "$(dirname "$lock")"; done
      - name: The Pulumi CLI, of the version in package.json
        run: npx pulumi version
      - name: talosctl, of the newest Talos that is declared
        run: |
          version=$(sed -n 's/^ *phoebe:talosVersion: *//p' Pulumi.*.yaml | sort -V | tail -1)
          # The version becomes part of a URL, where "../" would select another repository.
          [[ $version =~ ^v[0-9][0-9a-z.-]*$ ]] || { echo "Invalid phoebe:talosVersion" >&2; exit 1; }
          mkdir "$RUNNER_TEMP/bin" && cd "$RUNNER_TEMP/bin"
          curl -fsSL --remote-name-all "https://github.com/siderolabs/talos/releases/download/$version/"{talosctl-linux-amd64,sha256sum.txt}
          sha256sum --check --ignore-missing sha256sum.txt
          mv talosctl-linux-amd64 talosctl && chmod +x talosctl
          echo "$PWD" >> "$GITHUB_PATH"
      - name: sops, where it has encrypted a file
        env:
          # renovate: datasource=github-releases depName=getsops/sops
          SOPS_VERSION: v3.13.3
        run: |
          git grep --quiet 'ENC\[AES256_GCM' -- "*.yaml" ":!tests" || exit 0
          cd "$RUNNER_TEMP/bin"
          curl -fsSL --remote-name-all "https://github.com/getsops/sops/releases/download/$SOPS_VERSION/sops-$SOPS_VERSION."{linux.amd64,checksums.txt}
          sha256sum --check --ignore-missing "sops-$SOPS_VERSION.checksums.txt"
          mv "sops-$SOPS_VERSION.linux.amd64" sops && chmod +x sops
      - run: mkdir results
      - name: Preview
        env:
          PULUMI_BACKEND_URL: ${{ vars.PULUMI_BACKEND_URL }}
          PULUMI_ACCESS_TOKEN: ${{ secrets.PULUMI_ACCESS_TOKEN }}
          # Of a state in a backend of your own: nobody can be asked for it here.
          PULUMI_CONFIG_PASSPHRASE: ${{ secrets.PULUMI_CONFIG_PASSPHRASE }}
          OP_SERVICE_ACCOUNT_TOKEN: ${{ secrets.OP_SERVICE_ACCOUNT_TOKEN }}
          PHOEBE_ALLOWED_SECRETS_COMMAND: ${{ vars.PREVIEW_SECRETS_COMMAND || '[]' }}
          PHOEBE_PLAN_FILE: results/plan.json
          SOPS_AGE_KEY: ${{ secrets.SOPS_AGE_KEY }}
          STACK: ${{ vars.PREVIEW_STACK }}
        run: npx pulumi preview --diff --non-interactive --color never --stack "$STACK" 2>&1 | tee results/preview.txt
      - uses: actions/upload-artifact@330a01c490aca151604b8cf639adc76d48f6c5d4 # v5.0.0
        if: ${{ !cancelled() }}
        with:
          name: preview
          path: results

  # The results come from the pull request's own code, so they are no basis for approving the
  # preview. The base branch's script says so in the comment. A fork's pull request gets no comment.
  comment:
    needs: [rendered, rehearsed]
    if: ${{ !cancelled() && github.event.pull_request.head.repo.full_name == github.repository }}
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions: &writes
      contents: read
      pull-requests: write
    steps: &comment
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          ref: ${{ github.event.pull_request.base.sha }}
          persist-credentials: false
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 24
      - uses: actions/download-artifact@018cc2cf5baa6db3ef3c5f8a56943fffe632ef53 # v6.0.0
        with:
          path: results
          merge-multiple: true
      - run: node .github/comment.ts results
        env:
          GITHUB_TOKEN: ${{ github.token }}
          PULL_REQUEST: ${{ github.event.pull_request.number }}

  comment-with-preview:
    needs: [comment, preview]
    if: ${{ !cancelled() && needs.preview.result != 'skipped' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions: *writes
    steps: *comment
