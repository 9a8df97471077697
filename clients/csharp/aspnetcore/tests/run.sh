#!/bin/sh
# Runs the tests of the ASP.NET Core package. Arguments select the tests whose names contain one of them.
set -eu
root=$(dirname "$0")/../..
"$root/build.sh" aspnetcore/tests
if ! dotnet --list-runtimes | grep -q '^Microsoft.AspNetCore.App '; then
    echo "skipped: this SDK has no ASP.NET Core runtime (on conda-forge, it is dotnet-aspnetcore)"
    exit 77
fi
exec dotnet "$root/build/Ticketing.AspNetCore.Tests/Release/Ticketing.AspNetCore.Tests.dll" "$@"
