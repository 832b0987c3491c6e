# This workflow is checked with actionlint, but has not run on GitHub yet.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: swift:6.3-bookworm
      # The tests make namespaces, and overlays that cannot lie on the container's own.
      options: --privileged
      volumes:
        - /var/cache/coterie-fresh
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory '*'
      # The runner's Ubuntu denies user namespaces to ordinary accounts, which the tests of rootless pods use.
      # The container is privileged, so this changes the runner's kernel.
      - run: echo 0 > /proc/sys/kernel/apparmor_restrict_unprivileged_userns
      - run: scripts/install-packages lint
      - run: .ci/run

  package:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: swift:6.3-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory '*'
      - run: scripts/package --upgrade-libraries
      - uses: actions/upload-artifact@v4
        with:
          name: package
          path: .build/package
          include-hidden-files: true
