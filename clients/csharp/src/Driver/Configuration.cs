using System;
using System.Buffers.Binary;
using System.Diagnostics;
using System.IO;
using System.Reflection;
using System.Security.Cryptography;
using System.Text;
using Ticketing.Core;
using static Ticketing.ConstantsGen;

namespace Ticketing.Driver
{
    /// <summary>Validates the client options and fills in missing values from the environment.</summary>
    internal static class Configuration
    {
        private const int FileBytesMax = 1 << 20;

        /// <summary>The version of this package.</summary>
        internal static string Version { get; } = ReadVersion();

        internal static ClientDriver Driver(string? url, ClientOptions options)
        {
            var target = Target.Parse(Given(url) ?? Variable("TICKETING_URL") ?? $"ticketing://127.0.0.1:{DefaultPort}");
            if (options.Tls != null && !target.IsTls)
                throw Failure.Invalid("Tls is set, but the URL does not begin with ticketings://");
            var settings = Settings(target, options);
            var tls = target.IsTls ? new Tls(options.Tls ?? new TlsOptions()) : null;
            return new ClientDriver(settings, new Transport(tls), new Logger(options.Log), options.OnEvent);
        }

        private static Settings Settings(Target target, ClientOptions options) => new Settings
        {
            Endpoints = target.Endpoints,
            ClientId = options.ClientId ?? BinaryPrimitives.ReadUInt64BigEndian(Random(8)),
            Seed = Sized("Seed", options.Seed, 16) ?? Random(16),
            Label = options.Label != null ? Label.Explicit(options.Label) : Label.FromName(Name(options), Version),
            Secret = Arguments.Secret(Secret(options)),
            Fingerprint = Sized("Fingerprint", options.Fingerprint, FingerprintBytes),
            KeyPrefix = Arguments.Prefix(options.KeyPrefix),
            Defaults = Arguments.Terms(Arguments.Unshared("Defaults", options.Defaults)),
            ConnectForNs = Arguments.TimeoutMs("ConnectFor", options.ConnectFor) * Time.NsPerMs,
            ReplyTimeoutNs = Arguments.TimeoutMs("ReplyTimeout", options.ReplyTimeout, canBeZero: false) * Time.NsPerMs,
            ReleaseOnClose = options.ReleaseOnClose,
            IsObserved = options.OnEvent != null,
        };

        private static byte[] Secret(ClientOptions options)
        {
            if (options.SecretBytes != null && options.Secret != null)
                throw Failure.Invalid("set either Secret or SecretBytes, not both");
            var variable = Environment.GetEnvironmentVariable("TICKETING_SECRET"); // A secret is never trimmed.
            var text = options.Secret ?? (variable == "" ? null : variable);
            if (options.SecretBytes != null || text != null)
                return options.SecretBytes ?? Encoding.UTF8.GetBytes(text!);
            var path = Variable("TICKETING_SECRET_FILE");
            return path == null ? Array.Empty<byte>() : SecretFile.First(path, ReadFile("the secret file", path));
        }

        private static string Name(ClientOptions options)
        {
            var name = options.Name ?? Variable("TICKETING_NAME");
            if (!string.IsNullOrEmpty(name))
                return name!;
            using var process = Process.GetCurrentProcess();
            return FormattableString.Invariant($"{Environment.MachineName}:{process.Id}");
        }

        /// <summary>Returns a variable without the white space around it, or null if nothing remains.</summary>
        internal static string? Variable(string name) => Given(Environment.GetEnvironmentVariable(name))?.Trim();

        /// <summary>Returns null for a blank setting, which is how configuration files leave one unset.</summary>
        internal static string? Given(string? setting) => string.IsNullOrWhiteSpace(setting) ? null : setting;

        internal static byte[] ReadFile(string what, string path)
        {
            try
            {
                using var reader = new BinaryReader(File.OpenRead(path));
                var content = reader.ReadBytes(FileBytesMax + 1);
                return content.Length <= FileBytesMax ? content : throw new IOException("it is larger than 1 MiB");
            }
            catch (Exception problem) when (problem is IOException || problem is UnauthorizedAccessException)
            {
                var why = problem is FileNotFoundException || problem is DirectoryNotFoundException ? "it does not exist" :
                          Directory.Exists(path) ? "it is a directory" : problem.Message;
                throw Failure.Invalid($"{what} {path} can't be read: {why}", problem);
            }
        }

        private static byte[]? Sized(string name, byte[]? bytes, int length)
        {
            if (bytes != null && bytes.Length != length)
                throw Failure.Invalid($"{name} needs {length} bytes (got {bytes.Length})");
            return (byte[]?)bytes?.Clone();
        }

        private static byte[] Random(int length)
        {
            var bytes = new byte[length];
            RandomNumberGenerator.Fill(bytes);
            return bytes;
        }

        /// <summary>Returns the informational version, without the commit hash that newer SDKs
        /// append.</summary>
        private static string ReadVersion()
        {
            var assembly = typeof(Configuration).Assembly;
            var version = assembly.GetCustomAttribute<AssemblyInformationalVersionAttribute>()?.InformationalVersion;
            return (version ?? "unknown").Split('+')[0];
        }
    }
}
