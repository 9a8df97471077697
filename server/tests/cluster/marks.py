"""The usual reasons why a test doesn't run on the Rust node. `only_python` gives any other."""

from tests.programs.marks import only_python

uses_version_3 = only_python("The Rust node has no protocol version 3.")
patches_the_server = only_python("A monkeypatch doesn't reach the Rust node.")
starts_no_node = only_python("It calls a part of the Python server directly.")
