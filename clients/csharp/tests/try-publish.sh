#!/bin/sh
# Checks that `dotnet publish` writes the library: alone, with an application, and with a solution that lists both.
set -eu
root=$(cd "$(dirname "$0")/.." && pwd)
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
export NUGET_PACKAGES="$folder/packages"
echo '<configuration><packageSources><clear /></packageSources></configuration>' > nuget.config
mkdir client application
tar -C "$root" --exclude=./build -cf - . | tar -C client -xf -
major=$(dotnet --version | cut -d. -f1)

# The first argument is the framework that the library must be built for. The others go to `dotnet publish`.
publishes() {
    framework=$1
    shift
    rm -rf output
    dotnet publish "$@" -o output -nologo -v quiet --disable-build-servers
    if ! grep -qaF "$framework,Version=" output/Ticketing.Client.dll; then
        echo "dotnet publish $* wrote no library for $framework" >&2
        exit 1
    fi
}

if [ "$major" -ge 10 ]; then
    publishes .NETCoreApp client/src
elif dotnet publish client/src -nologo -v quiet --disable-build-servers > log || ! grep -q NETSDK1129 log; then
    echo "with two targets, dotnet publish must fail and ask for a framework" >&2
    cat log >&2
    exit 1
fi
publishes .NETCoreApp client/src -f "net$major.0"

cp client/examples/quickstart/Program.cs application
cat > application/application.csproj <<END
<Project Sdk="Microsoft.NET.Sdk">
  <PropertyGroup><TargetFramework>net$major.0</TargetFramework><OutputType>Exe</OutputType></PropertyGroup>
  <ItemGroup><ProjectReference Include="../client/src/Ticketing.Client.csproj" /></ItemGroup>
</Project>
END
publishes .NETCoreApp application

dotnet new sln -n both
dotnet sln add application client/src
publishes .NETCoreApp both.sln*
