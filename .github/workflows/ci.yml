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
      - uses: actions/checkout@v7
        # The comparisons with the released commit need the history.
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/toolchains
      - run: ./nox -s tests ci
      - if: failure()
        uses: actions/upload-artifact@v7
        with: { name: logs, path: .nox/logs, include-hidden-files: true }
