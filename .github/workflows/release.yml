name: Release
on:
  push: { tags: ["v*"] }
  # A run that is started by hand is a dry run: it runs the job `checks`, and publishes nothing.
  workflow_dispatch:
permissions: { contents: read }
concurrency: { group: "release-${{ github.ref }}" }
defaults:
  run: { shell: bash }
jobs:
  checks:
    if: github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        level: [full, before-release]
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/toolchains
        with: { level: "${{ matrix.level }}" }
      # Without root, the runbooks and the other tests with network namespaces would skip. Git must then trust the runner's clone.
      - run: sudo git config --system --add safe.directory '*'
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" ./nox -s ${{ matrix.level }}

  # A tag repeats no checks. Its commit must have passed CI and a dry run.
  checked:
    if: github.event_name == 'push'
    strategy:
      fail-fast: false
      matrix:
        include:
          - { workflow: ci.yml, event: push }
          - { workflow: release.yml, event: workflow_dispatch }
    runs-on: ubuntu-24.04
    permissions: { actions: read }
    steps:
      - run: |
          passed=$(gh run list --commit "$GITHUB_SHA" --workflow "$WORKFLOW" --event "$EVENT" --status success --json url --jq '.[].url')
          echo "${passed:?no $EVENT run of $WORKFLOW has passed for $GITHUB_SHA}"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          WORKFLOW: ${{ matrix.workflow }}
          EVENT: ${{ matrix.event }}

  packages:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/toolchains
      - run: ./nox -s release -- check ${TAG:+"$TAG"}
        env:
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
      - run: ./nox -s packages
      - run: mkdir packages/sbom
      - uses: anchore/sbom-action@v0
        with:
          path: .nox/release/go
          format: spdx-json
          output-file: packages/sbom/ticketing.spdx.json
          upload-artifact: false
          upload-release-assets: false
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          # The next job builds the compiled packages for every platform.
          path: |
            packages
            !packages/table/*.whl
            !packages/ticketingd

  compiled:
    needs: packages
    strategy:
      fail-fast: false
      matrix:
        include:
          - { os: ubuntu-24.04, names: ticketingd table images }
          - { os: ubuntu-24.04-arm, names: ticketingd table images }
          - { os: macos-15, names: ticketingd table }
          - { os: macos-15-intel, names: ticketingd table }
          # The table is for the Python server, which doesn't run on Windows.
          - { os: windows-2025, names: ticketingd }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: actions/setup-python@v7
        with: { python-version-file: .python-version }
      - run: rustup default 1.100.1
      - if: runner.os == 'Linux'
        run: |
          sudo apt-get update && sudo apt-get install -y musl-tools
          rustup target add "$(uname -m)-unknown-linux-musl"
          echo "TICKETINGD_TARGET=$(uname -m)-unknown-linux-musl" >> "$GITHUB_ENV"
      - run: |
          for name in ${{ matrix.names }}; do
            ./nox -s release -- build "$name"
            ./nox -s release -- try "$name"
          done
      - if: runner.os == 'Linux'
        run: |
          sudo apt-get install -y ./packages/ticketingd/ticketingd_*.deb
          systemd-analyze verify ticketing.service ticketing-backup.timer
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.os }}
          path: |
            packages
            !packages/table/*.tar.gz

  downloads:
    needs: compiled
    runs-on: ubuntu-24.04
    # Git needs this permission even for a dry run.
    permissions: { contents: write }
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with: { python-version-file: .python-version }
      - uses: actions/download-artifact@v8
        with: { pattern: "packages*", path: packages, merge-multiple: true }
      - run: ./nox -s release -- build downloads
      - run: ./nox -s release -- publish downloads --dry-run
      - run: ./nox -s release -- publish go --dry-run
      - uses: actions/upload-artifact@v7
        with: { name: downloads, path: packages/downloads }

  dry-run:
    needs: compiled
    strategy: &registries
      fail-fast: false
      matrix:
        include:
          # PyPI lets one environment create only one project.
          - { name: python, environment: release }
          - { name: server, environment: release-server }
          - { name: table, environment: release-table }
          - { name: javascript, environment: release }
          - { name: rust, environment: release }
          - { name: ruby, environment: release }
          - { name: java, environment: release }
          - { name: csharp, environment: release }
          - { name: images, environment: release }
    runs-on: ubuntu-24.04
    environment: ${{ matrix.environment }}
    permissions: { contents: read, packages: write, id-token: write }
    env: { DRY_RUN: "true" }
    steps: &publish
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: actions/download-artifact@v8
        with: { pattern: "packages*", path: packages, merge-multiple: true }
      - uses: actions/setup-python@v7
        with: { python-version-file: .python-version }
      # Twine and npm log in by themselves.
      - if: matrix.name == 'javascript'
        uses: actions/setup-node@v7
        with: { node-version: 26 }
      - if: matrix.name == 'rust'
        run: rustup default 1.100.1
      - if: matrix.name == 'rust'
        id: crates
        uses: rust-lang/crates-io-auth-action@v1
      - if: matrix.name == 'ruby'
        uses: rubygems/configure-rubygems-credentials@v2.0.0
      - if: matrix.name == 'csharp'
        id: nuget
        uses: NuGet/login@v1
        with: { user: "${{ secrets.NUGET_USER }}" }
      # Each job gets only the secrets of its own registry.
      - run: ./nox -s release -- publish ${{ matrix.name }} ${DRY_RUN:+--dry-run}
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.crates.outputs.token }}
          NUGET_API_KEY: ${{ steps.nuget.outputs.NUGET_API_KEY }}
          GH_TOKEN: ${{ matrix.name == 'images' && github.token || '' }}
          CENTRAL_PUBLISHER_API: ${{ vars.CENTRAL_PUBLISHER_API }}
          CENTRAL_USERNAME: ${{ matrix.name == 'java' && secrets.CENTRAL_USERNAME || '' }}
          CENTRAL_PASSWORD: ${{ matrix.name == 'java' && secrets.CENTRAL_PASSWORD || '' }}
          MAVEN_GPG_KEY: ${{ matrix.name == 'java' && secrets.MAVEN_GPG_KEY || '' }}
          MAVEN_GPG_PASSPHRASE: ${{ matrix.name == 'java' && secrets.MAVEN_GPG_PASSPHRASE || '' }}

  publish:
    if: github.event_name == 'push'
    needs: [checked, dry-run, downloads]
    strategy: *registries
    runs-on: ubuntu-24.04
    environment: ${{ matrix.environment }}
    permissions: { contents: read, packages: write, id-token: write }
    steps: *publish

  announce:
    needs: publish
    runs-on: ubuntu-24.04
    permissions: { contents: write }
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with: { python-version-file: .python-version }
      - uses: actions/download-artifact@v8
        with: { name: downloads, path: packages/downloads }
      - run: ./nox -s release -- publish go
      - run: ./nox -s release -- publish downloads
        env:
          GH_TOKEN: ${{ github.token }}
