name: release
on:
  push:
    tags: ["v*"]
  # A rehearsal, which builds and checks everything but uploads to no registry.
  workflow_dispatch:
permissions: {}
jobs:
  build:
    runs-on: ubuntu-24.04
    # Debian 12. The tarball and the Debian packages need the glibc that they were built with, and the runner's is too new.
    container: rust:1.95.0-bookworm
    timeout-minutes: 180
    permissions:
      contents: read
    env:
      CI: true
      DEBFULLNAME: ${{ vars.DEBFULLNAME }}
      DEBEMAIL: ${{ vars.DEBEMAIL }}
    steps:
      - uses: actions/checkout@v4
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make test-dist
      - run: make check-release
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
          if-no-files-found: error
  windows:
    needs: build
    permissions:
      contents: read
    uses: ./.github/workflows/windows.yml
  publish:
    if: github.event_name == 'push'
    needs: [build, windows]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write # the release and its files
      id-token: write # the registries trust this workflow, and no token is stored
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 24 # trusted publishing needs npm 11.5.1 or later
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: target/dist
      # This fails before the first upload if RubyGems does not trust the workflow.
      - uses: rubygems/configure-rubygems-credentials@v1.0.0
      - run: make publish
        env:
          GH_TOKEN: ${{ github.token }}
