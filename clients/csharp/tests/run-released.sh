#!/bin/sh
# Compiles and runs the releases' examples, and their programs in ../released, with today's libraries.
# Usage: run-released.sh CLONE COMMIT [CLONE COMMIT]...
set -eu
root=$(cd "$(dirname "$0")/.." && pwd)
clients=$root/..
. "$clients/released.sh"

# Makes the project $work/programs/NAME, unless another has the same sources. Usage: project NAME SOURCE...
project() {
    folder=$work/programs/$1
    shift
    is_new "$@" || return 0
    mkdir -p "$folder"
    cp "$@" "$folder"
    cat > "$folder/program.csproj" <<END
<Project Sdk="Microsoft.NET.Sdk.Web">
  <Import Project="$root/Programs.props" />
  <PropertyGroup><ImplicitUsings>enable</ImplicitUsings><Nullable>enable</Nullable><NuGetAudit>false</NuGetAudit></PropertyGroup>
  <ItemGroup><Reference Include="$root/build/Ticketing.AspNetCore/Release/**/Ticketing.*.dll" /></ItemGroup>
</Project>
END
}

while [ $# -gt 0 ]; do
    released=$1/clients/csharp
    name=$(basename "$1")
    project "quickstart-$name" "$released/examples/quickstart/Program.cs"
    project "application-$2" "$root/released/$2.cs"
    [ ! -d "$released/aspnetcore" ] || project "web-$name" "$released"/aspnetcore/example/*.cs
    shift 2
done

"$root/build.sh" aspnetcore/src
# MSBuild takes seconds to start, so one run builds all projects.
cat > "$work/all.proj" <<END
<Project>
  <ItemGroup><Program Include="programs/*/program.csproj" /></ItemGroup>
  <Target Name="Build"><MSBuild Projects="@(Program)" /></Target>
  <Target Name="Restore"><MSBuild Projects="@(Program)" Targets="Restore" /></Target>
</Project>
END
dotnet build "$work/all.proj" -c Debug -nologo -v quiet --disable-build-servers

for folder in "$work"/programs/*; do
    echo "${folder##*/}"
    program=$folder/bin/Debug/program.dll
    case ${folder##*/} in
    quickstart-*) dotnet "$program" | grep '^I hold orders/42' ;;
    web-*) run_one_job dotnet "$program" --urls http://127.0.0.1:0 > /dev/null ;;
    *) dotnet "$program" ;;
    esac
done
