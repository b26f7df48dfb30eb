name: release
on:
  push:
    tags: ["v*"]
  # A rehearsal, which builds and checks everything but uploads to no registry.
  workflow_dispatch:
permissions: {}
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
      - run: tools/deny advisories
      # The CLI's tests start containers with `unshare`, which Ubuntu refuses to ordinary users by default.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - uses: ./.github/actions/toolchains
      - uses: ./.github/actions/compilers
      - run: make test
      - run: make test-ci
      - run: make lint
  build:
    runs-on: ubuntu-24.04
    # Debian 12. The tarball and the Debian packages need the glibc that they were built with, and the runner's is too new.
    container: rust:1.100.1-bookworm
    timeout-minutes: 180
    permissions:
      contents: read
    env:
      CI: true
      DEBFULLNAME: ${{ vars.DEBFULLNAME }}
      DEBEMAIL: ${{ vars.DEBEMAIL }}
    steps:
      - uses: actions/checkout@v7
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/toolchains
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: make test-dist
      - run: make check-release
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: target/dist
          if-no-files-found: error
  windows:
    needs: build
    permissions:
      contents: read
    uses: ./.github/workflows/windows.yml
  # `make test-dist` has no Docker in its container, and so no Node.js for musl.
  alpine:
    needs: build
    strategy:
      matrix:
        system: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 15
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: target/dist
      - run: tests/install/alpine target/dist/libredlock-*.tgz
  publish:
    if: github.event_name == 'push'
    needs: [test, build, windows, alpine]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write # the release and its files
      id-token: write # the registries trust this workflow, and no token is stored
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26 # trusted publishing needs npm 11.5.1 or later
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: target/dist
      # This fails before the first upload if RubyGems does not trust the workflow.
      - uses: rubygems/configure-rubygems-credentials@v2.1.0
      - run: make publish
        env:
          GH_TOKEN: ${{ github.token }}
