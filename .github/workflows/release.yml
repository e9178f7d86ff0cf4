# This workflow has not run yet; only actionlint has checked it.
name: Release

on:
  push:
    tags: ['v[0-9]*']

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/checks.yml

  package:
    strategy:
      matrix:
        arch: [aarch64, armv7, armv6, riscv64, x86_64]
        include:
          - {arch: aarch64, steps: packages}
          - {arch: armv7, steps: board-volumes}
          - {arch: x86_64, steps: advisories rustdoc fuzz packages compatibility census spoil}
    runs-on: ${{ matrix.arch == 'aarch64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # A binary's version has the time of the last commit to its sources.
          fetch-depth: 0
      - name: Check that the tag is the version in Cargo.toml
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Give all architectures the same version
        run: |
          . tests/release/sources.sh
          echo "CORACLE_BUILD=$(product_build)" >> "$GITHUB_ENV"
      - name: Build and test the binaries
        if: matrix.steps
        run: ./dev release-check ${{ matrix.steps }}
      - name: Package the same binaries, and check the packages
        run: |
          ./dev package ${{ matrix.steps && '--no-build' || '' }} ${{ matrix.arch }}
          tests/release/packages.sh dist/coracle-${{ matrix.arch }} target/unpacked dist/*.tar.gz dist/*.deb
        env:
          DEBFULLNAME: ${{ vars.DEBFULLNAME }}
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      - uses: actions/upload-artifact@v6
        with:
          name: dist-${{ matrix.arch }}
          path: |
            dist/coracle[-_]*
            dist/THIRD-PARTY-NOTICES-*
          if-no-files-found: error

  client:
    strategy:
      matrix:
        include:
          - {target: aarch64-apple-darwin, runner: macos-15}
          - {target: x86_64-apple-darwin, runner: macos-15-intel}
          - {target: x86_64-pc-windows-msvc, runner: windows-2025}
          - {target: aarch64-unknown-linux-gnu, runner: ubuntu-24.04-arm}
          - {target: x86_64-unknown-linux-gnu, runner: ubuntu-24.04}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Build it as the manual says, and start it
        run: |
          cargo install --locked --path client --root installed --target ${{ matrix.target }}
          installed/bin/coracle --version
          installed/bin/coracle compose --help
      - uses: actions/upload-artifact@v6
        with:
          name: client-${{ matrix.target }}
          path: installed/bin
          if-no-files-found: error

  package-clients:
    needs: client
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          pattern: client-*
          path: clients
      - run: |
          for directory in clients/client-*; do
            cross/package-client.sh "${directory#clients/client-}" "$directory"/coracle*
          done
      - uses: actions/upload-artifact@v6
        with:
          name: dist-clients
          path: dist
          if-no-files-found: error

  publish:
    needs: [checks, package, package-clients]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - run: |
          cross/downloads.sh
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --prerelease=${{ contains(github.ref_name, '-') }} \
            --notes "Install with \`curl -fsSL $RELEASE_URL/install.sh | sudo sh\`"
        env:
          GH_TOKEN: ${{ github.token }}
          RELEASE_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}
