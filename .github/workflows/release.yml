name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  archive:
    strategy:
      matrix:
        include:
          - { os: ubuntu-24.04, target: x86_64-unknown-linux-musl }
          - { os: ubuntu-24.04-arm, target: aarch64-unknown-linux-musl }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: sudo apt-get update && sudo apt-get install -y musl-tools redis-server
      - run: rustup toolchain install 1.100 --profile minimal --target ${{ matrix.target }} && rustup default 1.100
      - run: cargo xtask dist
      - name: Check that the tag names this version
        run: test -f "target/dist/redlock-${GITHUB_REF_NAME#v}-${{ matrix.target }}.tar.gz"
      # Ubuntu restricts the namespaces that the test of the archive needs.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: cargo test --locked -p redlock-system-tests --test archive -- --ignored --nocapture
      - run: docker build -f crates/redlock-cli/Dockerfile -t redlock target/dist && docker run --rm redlock --version
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.target }}
          path: target/dist/*.tar.gz*

  release:
    needs: archive
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." ./*.tar.gz*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
