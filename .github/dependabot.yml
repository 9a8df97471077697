# Watches the actions, and the dependencies of what we ship.
version: 2
updates:
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/toolchains]
    schedule: { interval: monthly }
    groups:
      actions: { patterns: ["*"] }

  - package-ecosystem: cargo
    directories: [/server/engine]
    schedule: { interval: monthly }
    # ticketingd contains its indirect dependencies too.
    allow: [{ dependency-type: all }]
    groups:
      crates: { patterns: ["*"] }

  - package-ecosystem: cargo
    directories: [/clients/rust]
    schedule: { interval: monthly }
    allow: [{ dependency-type: all }]
    # The client's users keep its wide ranges.
    versioning-strategy: lockfile-only
    groups:
      crates: { patterns: ["*"] }

  - package-ecosystem: pip
    directories: [/server]
    schedule: { interval: monthly }
    versioning-strategy: increase-if-necessary
