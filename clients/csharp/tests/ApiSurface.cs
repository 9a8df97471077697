using System;
using System.Collections.Generic;
using System.Linq;
using System.Reflection;
using System.Runtime.Loader;
using Xunit;

namespace Ticketing.Tests
{
    /// <summary>Compares the library's public API with that of the released library. See check-api.sh.</summary>
    internal static class ApiSurface
    {
        internal static void Compare(string releasedPath)
        {
            var released = new AssemblyLoadContext("released").LoadFromAssemblyPath(releasedPath);
            var (before, now) = (Lines(released).ToArray(), Lines(typeof(Ticket).Assembly).ToArray());
            var interfaces = released.GetExportedTypes().Where(type => type.IsInterface).Select(type => $"{type}: abstract ");
            var breaks = before.Except(now).Select(line => $"changed or removed: {line}")
                .Concat(now.Except(before).Where(line => interfaces.Any(line.StartsWith)).Select(line => $"added: {line}"))
                .ToArray();
            Assert.NotEqual(0, before.Length);
            foreach (var line in breaks)
                Console.WriteLine($"break: {line}");
            Console.WriteLine($"{before.Length} facts checked");
            Environment.Exit(breaks.Length == 0 ? 0 : 3);
        }

        private static IEnumerable<string> Lines(Assembly assembly) =>
            assembly.GetExportedTypes().SelectMany(type => Facts(type).Select(fact => $"{type}: {fact}"));

        private static IEnumerable<string> Facts(Type type) =>
            type.GetMembers().Where(member => member.DeclaringType == type).Select(Describe)
                .Concat(type.GetInterfaces().Select(one => $"implements {one}"))
                .Append($"extends {type.BaseType}")
                .Concat(type.IsSealed ? Array.Empty<string>() : new[] { "can be extended" });

        /// <summary>Includes the names and defaults of parameters, because callers depend on them.</summary>
        private static string Describe(MemberInfo member) => member switch
        {
            MethodBase method => $"{(method.IsAbstract ? "abstract " : method.IsStatic ? "static " : "")}{method} " +
                                 string.Join(", ", method.GetParameters().Select(Describe)),
            FieldInfo { IsLiteral: true } constant => $"{constant} = {constant.GetRawConstantValue()}",
            _ => $"{member}",
        };

        private static string Describe(ParameterInfo one) => one.IsOptional ? $"{one.Name} = {one.DefaultValue}" : $"{one.Name}";
    }
}
