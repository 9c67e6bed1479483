# Releases each new version in package.json as an npm package, once CI and the acceptance test
# have passed for its commit.
# This workflow has not run on GitHub yet.
name: Release
on:
  workflow_run:
    workflows: [CI]
    types: [completed]
    branches: [main]

permissions: {}

# A push during the acceptance test must not release the same version again.
concurrency: release

jobs:
  version:
    if: >-
      github.event.workflow_run.conclusion == 'success' &&
      github.event.workflow_run.event == 'push' && !github.event.repository.fork
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions:
      contents: read
    outputs:
      tag: ${{ steps.check.outputs.tag }}
    steps:
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          ref: ${{ github.event.workflow_run.head_sha }}
          persist-credentials: false
      - name: Check whether the version is new
        id: check
        env:
          GITHUB_TOKEN: ${{ github.token }}
        run: |
          tag=v$(jq --raw-output .version package.json)
          gh release view "$tag" || echo "tag=$tag" >> "$GITHUB_OUTPUT"

  acceptance:
    needs: version
    if: needs.version.outputs.tag
    permissions:
      contents: read
    uses: ./.github/workflows/acceptance.yaml
    with:
      ref: ${{ github.event.workflow_run.head_sha }}

  release:
    needs: [version, acceptance]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      TAG: ${{ needs.version.outputs.tag }}
    permissions:
      contents: write
      id-token: write # for npm's trusted publishing
    steps:
      - uses: actions/checkout@1af3b93b6815bc44a9784bd300feb67ff0d1eeb3 # v6.0.0
        with:
          ref: ${{ github.event.workflow_run.head_sha }}
          persist-credentials: false
      # A release is built without caches, which other workflows can write.
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with: { node-version: 26, package-manager-cache: false }
      - name: Build the package
        run: |
          npm ci --ignore-scripts
          mkdir "$RUNNER_TEMP/release"
          npm pack --pack-destination "$RUNNER_TEMP/release"
          cd "$RUNNER_TEMP/release" && sha256sum -- *.tgz > SHA256SUMS
      # CONTRIBUTING.md says how to turn this on. It comes first, so that a rerun repeats it if it fails.
      - name: Publish to npm
        if: vars.PUBLISH_TO_NPM == 'true'
        run: |
          package=$(jq --raw-output '.name + "@" + .version' package.json)
          if [ -n "$(npm view "$package" version 2> /dev/null)" ]; then exit 0; fi
          npm pkg delete private
          npm pkg set repository.type=git "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
          npm publish --access public
      - name: Publish on GitHub
        env:
          GITHUB_TOKEN: ${{ github.token }}
          COMMIT: ${{ github.event.workflow_run.head_sha }}
        run: |
          awk -v heading="## ${TAG#v}" '/^## / { on = ($0 == heading); next } on' CHANGELOG.md |
            sed "s#](docs/#]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$TAG/docs/#g" |
            gh release create "$TAG" "$RUNNER_TEMP"/release/* \
              --target "$COMMIT" --title "$TAG" --notes-file -
