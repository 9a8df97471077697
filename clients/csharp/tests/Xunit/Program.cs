using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.IO;
using System.Linq;
using System.Reflection;
using System.Threading.Tasks;
using System.Xml.Linq;
using Ticketing.Tests;

namespace Xunit
{
    /// <summary>Runs the tests one at a time, because some of them change or count things in the whole
    /// process. See run.sh for the arguments. A test that needs a process of its own starts this program with
    /// <c>--call CLASS METHOD ARGUMENT</c>.</summary>
    internal static class Program
    {
        private static TimeSpan TimeLimit => 5 * TestServer.Patience;

        private static int Main(string[] arguments)
        {
            if (arguments.FirstOrDefault() == "--call")
            {
                const BindingFlags call = BindingFlags.InvokeMethod | BindingFlags.Static | BindingFlags.NonPublic;
                Type.GetType($"Ticketing.Tests.{arguments[1]}")!.InvokeMember(arguments[2], call, null, null, arguments[3..]);
                return 0;
            }
            int passed = 0, failed = 0, skipped = 0;
            var report = new XElement("testsuite");
            var parts = arguments.Where(word => word != "--slow").DefaultIfEmpty("").ToArray();
            foreach (var (name, method, data) in Tests().Where(test => parts.Any(test.Name.Contains)))
            {
                if (method.GetCustomAttribute<FactAttribute>()!.IsSlow != arguments.Contains("--slow"))
                    continue;
                var watch = Stopwatch.StartNew();
                // A test starts on a thread of its own, because it may block, or fill the thread pool.
                var running = Task.Factory.StartNew(() => RunAsync(method, data).Result, TaskCreationOptions.LongRunning);
                var hangs = !running.Wait(TimeLimit);
                var problem = hangs ? new TimeoutException($"the test has not ended after {TimeLimit}") : running.Result;
                var result = problem == null ? "passed" : problem is SkipException ? "skipped" : "FAILED";
                Console.WriteLine($"{result} {name} ({watch.ElapsedMilliseconds} ms)");
                // The arguments are left out, because XML can't hold every character.
                var test = new XElement("testcase", new XAttribute("name", name.Split('(')[0]));
                report.Add(test);
                if (problem == null)
                {
                    passed++;
                    continue;
                }
                if (problem is SkipException)
                {
                    Console.WriteLine(problem.Message);
                    test.Add(new XElement("skipped"));
                    skipped++;
                    continue;
                }
                Console.WriteLine(problem);
                test.Add(new XElement("failure"));
                failed++;
                if (hangs)
                    break; // It would disturb the remaining tests.
            }
            if (Environment.GetEnvironmentVariable("TEST_REPORTS") is string folder)
                report.Save(Path.Combine(folder, $"csharp-{Environment.ProcessId}.xml"));
            Console.WriteLine($"{passed} passed, {failed} failed, {skipped} skipped");
            return failed == 0 && passed + skipped > 0 ? 0 : 1;
        }

        private static IEnumerable<(string Name, MethodInfo Method, object[] Data)> Tests()
        {
            var methods = typeof(Program).Assembly.GetTypes().OrderBy(type => type.Name).SelectMany(type => type.GetMethods());
            foreach (var method in methods.Where(method => method.GetCustomAttribute<FactAttribute>() != null))
            {
                var name = $"{method.DeclaringType!.Name}.{method.Name}";
                var rows = method.GetCustomAttributes<InlineDataAttribute>().Select(row => row.Data).ToArray();
                if (method.GetParameters().Length == 0)
                    yield return (name, method, Array.Empty<object>());
                foreach (var row in rows)
                    yield return ($"{name}({string.Join(", ", row)})", method, row);
            }
        }

        /// <summary>Runs one test. Returns its exception, or null if it passed.</summary>
        private static async Task<Exception?> RunAsync(MethodInfo method, object[] data)
        {
            try
            {
                var instance = Activator.CreateInstance(method.DeclaringType!);
                using var cleanUp = instance as IDisposable;
                if (method.Invoke(instance, data) is Task task)
                    await task;
                return null;
            }
            catch (TargetInvocationException problem)
            {
                return problem.InnerException;
            }
            catch (Exception problem)
            {
                return problem;
            }
        }
    }
}
