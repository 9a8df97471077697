name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions: { contents: read }
jobs:
  checks:
    strategy:
      fail-fast: false
      matrix:
        include:
          # The CI workflow runs these two without root.
          - { level: tests ci }
          - { level: full, tools: full }
          - { level: before-release, tools: before-release }
          - { level: packages }
          - { level: bugs }
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/toolchains
        with: { level: "${{ matrix.tools }}" }
      # Without root, the runbooks and the other tests with network namespaces would skip. Git must then trust the runner's clone.
      - run: sudo git config --system --add safe.directory '*'
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" ./nox -s ${{ matrix.level }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with: { name: "logs-${{ matrix.level }}", path: .nox/logs, include-hidden-files: true }
