# Releases each new version in package.json once CI has passed, with the npm package.
# This workflow has not run on GitHub yet.
name: Release
on:
  workflow_run:
    workflows: [CI]
    types: [completed]
    branches: [main]

permissions: {}

jobs:
  release:
    if: >-
      github.event.workflow_run.conclusion == 'success' &&
      github.event.workflow_run.event == 'push' && !github.event.repository.fork
    runs-on: ubuntu-24.04
    timeout-minutes: 30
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
        with: { node-version: 24, package-manager-cache: false }
      - name: Check whether the version is new
        env:
          GITHUB_TOKEN: ${{ github.token }}
        run: |
          tag=v$(jq --raw-output .version package.json)
          gh release view "$tag" || echo "TAG=$tag" >> "$GITHUB_ENV"
      - name: Build the package
        if: env.TAG
        run: |
          npm ci --ignore-scripts
          mkdir "$RUNNER_TEMP/release"
          npm pack --pack-destination "$RUNNER_TEMP/release"
          cd "$RUNNER_TEMP/release" && sha256sum -- *.tgz > SHA256SUMS
      # CONTRIBUTING.md says how to turn this on. It comes first, so that a rerun repeats it if it fails.
      - name: Publish to npm
        if: env.TAG && vars.PUBLISH_TO_NPM == 'true'
        run: |
          package=$(jq --raw-output '.name + "@" + .version' package.json)
          if [ -n "$(npm view "$package" version 2> /dev/null)" ]; then exit 0; fi
          npm pkg delete private
          npm pkg set repository.type=git "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
          npm publish --access public
      - name: Publish on GitHub
        if: env.TAG
        env:
          GITHUB_TOKEN: ${{ github.token }}
          COMMIT: ${{ github.event.workflow_run.head_sha }}
        run: |
          awk -v heading="## ${TAG#v}" '/^## / { on = ($0 == heading); next } on' CHANGELOG.md |
            sed "s#](docs/#]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$TAG/docs/#g" |
            gh release create "$TAG" "$RUNNER_TEMP"/release/* \
              --target "$COMMIT" --title "$TAG" --notes-file -
