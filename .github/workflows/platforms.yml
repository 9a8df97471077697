name: macOS and Windows
on:
  push: { branches: [main] }
  workflow_dispatch:
permissions: { contents: read }
defaults:
  run: { shell: bash }
jobs:
  macos:
    strategy:
      fail-fast: false
      matrix:
        part: [python, go, javascript, rust, ruby, c, java, csharp]
    runs-on: macos-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: ./.github/actions/toolchains
      - run: ./nox -s tests -- --only tests/${{ matrix.part }}

  macos-ticketingd:
    runs-on: macos-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: ./.github/actions/toolchains
      - run: ./nox -s full -- --only tests/ticketingd --only programs/quick --only programs/slow --only programs/one-core

  # The Python server doesn't run on Windows, so these jobs build the code and run only tests that need no server.
  windows:
    name: windows (${{ matrix.part }})
    strategy:
      fail-fast: false
      matrix:
        include:
          - part: python
            run: pip install ./server ./clients/python pytest && python -m pytest clients/python/tests/test_core_*.py
          - part: go
            run: go vet -C clients/go . && go test -C clients/go ./internal/...
          - part: javascript
            run: cd clients/js && npm ci && npx tsc && node --test build/tests/core_*.test.js build/tests/vectors.test.js
          - part: rust
            run: cargo test --manifest-path clients/rust/Cargo.toml --all-features --lib --test vectors
          - part: java
            run: mvn -B -ntp -f clients/java/pom.xml test -Dtest=BacklogTest,CoreTest,ScoutTest,SharingTest
          - part: csharp
            run: clients/csharp/tests/run.sh CodecTests CoreTests
          - part: ticketingd
            run: cargo build --manifest-path server/engine/Cargo.toml --locked -pticketingd
    runs-on: windows-latest
    timeout-minutes: 40
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: ./.github/actions/toolchains
      - run: ${{ matrix.run }}
