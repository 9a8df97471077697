name: CI
on:
  push: { branches: [main] }
  pull_request:
permissions: { contents: read }
concurrency: { group: "ci-${{ github.ref }}", cancel-in-progress: true }
jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        # The comparisons with the released commit need the history.
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/toolchains
      - run: ./nox -s tests ci
      - if: failure()
        uses: actions/upload-artifact@v4
        with: { name: logs, path: .nox/logs, include-hidden-files: true }

  # An update of a range or a lock file can bring a crate that needs a newer compiler than the manifests promise.
  oldest-rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - run: rustup toolchain install 1.85 1.88 --profile minimal --no-self-update
      - run: cargo +1.88 build --locked --manifest-path server/engine/Cargo.toml --workspace
      - run: cargo +1.85 build --locked --manifest-path clients/rust/Cargo.toml --all-features --lib --examples

  # The Python client's exit hook relies on undocumented behaviour of CPython.
  exit-hook:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.15"]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - uses: actions/setup-python@v6
        with: { python-version: "${{ matrix.python }}" }
      - run: pip install ./server ./clients/python pytest
      - run: python -m pytest clients/python/tests/test_exit.py
