#!/bin/sh
# Formats the C# sources, or with --verify-no-changes only checks them.
# Without "whitespace --folder", `dotnet format` would check nothing here, and succeed.
set -eu
cd "$(dirname "$0")"
exec dotnet format whitespace --folder --exclude build src/Wire/ConstantsGen.cs "$@"
