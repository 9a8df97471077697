using System;
using System.Buffers.Binary;
using System.Diagnostics;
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
        /// <summary>The version of this package.</summary>
        internal static string Version { get; } = ReadVersion();

        internal static ClientDriver Driver(string? url, ClientOptions options)
        {
            url = NullIfBlank(url) ?? Variable("TICKETING_URL");
            var target = Target.Parse(url ?? $"ticketing://127.0.0.1:{DefaultPort}");
            if (options.Tls != null && !target.IsTls)
                throw Failure.Invalid("Tls is set, but the URL does not begin with ticketings://");
            var transport = new Transport(target.IsTls ? new Tls(options.Tls ?? new TlsOptions()) : null, SecretReader(options));
            var settings = Settings(target, options, transport.Secret);
            settings.HasDefaultUrl = url == null;
            var log = new Logger(options.Log);
            CheckPrefixVariable(options, settings.KeyPrefix, log);
            if (options.Label == null && Label.CutWarning(ChosenName(options), Version) is string warning)
                log.Write(TraceLevel.Warning, warning);
            return new ClientDriver(settings, transport, log, options.OnEvent);
        }

        private static Settings Settings(Target target, ClientOptions options, byte[] secret) => new Settings
        {
            Endpoints = target.Endpoints,
            ClientId = options.ClientId ?? BinaryPrimitives.ReadUInt64BigEndian(Random(8)),
            HasRandomId = options.ClientId == null,
            Seed = Sized("Seed", options.Seed, 16) ?? Random(16),
            Label = options.Label != null ? Label.Explicit(options.Label) : Label.FromName(Name(options), Version),
            Secret = secret,
            SecretSource = SecretSource(options),
            Fingerprint = Sized("Fingerprint", options.Fingerprint, FingerprintBytes),
            KeyPrefix = Prefix(options),
            Defaults = Arguments.Terms(Arguments.Unshared("Defaults", options.Defaults)),
            ConnectForNs = Arguments.TimeoutMs("ConnectFor", options.ConnectFor) * Time.NsPerMs,
            ReplyTimeoutNs = Arguments.TimeoutMs("ReplyTimeout", options.ReplyTimeout, canBeZero: false) * Time.NsPerMs,
            ReleaseOnClose = options.ReleaseOnClose,
            IsObserved = options.OnEvent != null,
        };

        private static LockKey Prefix(ClientOptions options)
        {
            if (options.KeyPrefixBytes != null && options.KeyPrefix != null)
                throw Failure.Invalid("set either KeyPrefix or KeyPrefixBytes, not both");
            return options.KeyPrefixBytes != null ? Arguments.Prefix("KeyPrefixBytes", options.KeyPrefixBytes)
                                                  : Arguments.Prefix("KeyPrefix", options.KeyPrefix);
        }

        /// <summary>Spring Boot reads this variable, so a deployment may expect every client to do so.</summary>
        private static void CheckPrefixVariable(ClientOptions options, LockKey prefix, Logger log)
        {
            LockKey variable = Environment.GetEnvironmentVariable("TICKETING_KEY_PREFIX"); // A prefix is never trimmed.
            if (variable.Length != 0 && options.KeyPrefix == null && options.KeyPrefixBytes == null && !options.HasPrefixSetting)
            {
                throw Failure.Invalid($"TICKETING_KEY_PREFIX is {Arguments.Quoted(variable)}, but the client doesn't read that " +
                                      "variable; pass its value as KeyPrefix, or an empty KeyPrefix to use none");
            }
            if (variable.Length == 0 || prefix.Length == 0 || variable == prefix)
                return;
            log.Write(TraceLevel.Warning,
                      $"TICKETING_KEY_PREFIX is {Arguments.Quoted(variable)}, but this client's key prefix is " +
                      $"{Arguments.Quoted(prefix)}; the client doesn't read that variable, so pass its value as KeyPrefix");
        }

        private static Func<byte[]> SecretReader(ClientOptions options)
        {
            if (options.SecretBytes != null && options.Secret != null)
                throw Failure.Invalid("set either Secret or SecretBytes, not both");
            var variable = Environment.GetEnvironmentVariable("TICKETING_SECRET"); // A secret is never trimmed.
            var text = Placeholders.Reveal(options.Secret) ?? (variable == "" ? null : variable);
            var given = Placeholders.Reveal(options.SecretBytes) ?? (text == null ? null : Encoding.UTF8.GetBytes(text));
            if (given == null && Variable("TICKETING_SECRET_FILE") is string path)
            {
                var file = new SettingFile(path, ConstantsGen.SecretFileBytesMax);
                return () => SecretFile.First(file.Path, file.Read("the secret file"));
            }
            var secret = Arguments.Secret(given ?? Array.Empty<byte>());
            Placeholders.RefuseText(secret);
            return () => secret;
        }

        private static string SecretSource(ClientOptions options)
        {
            if (options.SecretBytes != null || options.Secret != null)
                return $"the option {(options.Secret != null ? "Secret" : "SecretBytes")}, not from TICKETING_SECRET or a file";
            if (!(Variable("TICKETING_SECRET_FILE") is string path))
                return "TICKETING_SECRET";
            return string.IsNullOrEmpty(Environment.GetEnvironmentVariable("TICKETING_SECRET"))
                ? $"TICKETING_SECRET_FILE {path}"
                : "TICKETING_SECRET, which overrides TICKETING_SECRET_FILE";
        }

        private static string ChosenName(ClientOptions options) => options.Name ?? Variable("TICKETING_NAME") ?? "";

        private static string Name(ClientOptions options)
        {
            var name = ChosenName(options);
            if (name != "")
                return name;
            using var process = Process.GetCurrentProcess();
            return FormattableString.Invariant($"{Environment.MachineName}:{process.Id}");
        }

        /// <summary>Returns a variable without the white space around it, or null if nothing remains.</summary>
        internal static string? Variable(string name) => NullIfBlank(Environment.GetEnvironmentVariable(name))?.Trim();

        /// <summary>Returns null for a blank setting, which is how configuration files leave one unset.</summary>
        internal static string? NullIfBlank(string? setting) => string.IsNullOrWhiteSpace(setting) ? null : setting;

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
