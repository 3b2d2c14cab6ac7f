# Builds the packages and the wheel for a tag such as v0.3.0, and attaches them to a draft release.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The programs need a glibc as new as that of the build, so this is the oldest supported system.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Prepare
        run: |
          git config --global --add safe.directory '*'
          apt-get update -q && apt-get install -q -y python3-venv
          python3 -m venv /opt/tools
          /opt/tools/bin/pip install -q 'maturin==1.17.*' 'wheel==0.48.*'
          echo /opt/tools/bin >>"$GITHUB_PATH"
      - name: Check that the tag names the version
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid -p ringhold | sed 's/.*[#@]//')"
      - run: deploy/packages/build
      - run: deploy/packages/wheel --binary target/release/ringhold
      - run: sha256sum ./*.whl >>SHA256SUMS
        working-directory: target/packages
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/packages
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
