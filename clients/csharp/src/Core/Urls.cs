using System;
using System.Collections.Generic;
using System.Globalization;
using System.Linq;
using System.Net;
using System.Net.Sockets;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>A server address: either a host and port, or a Unix socket path.</summary>
    internal sealed class Endpoint : IEquatable<Endpoint>
    {
        internal Endpoint(string host, int port)
        {
            Host = host;
            Port = port;
        }

        internal Endpoint(string path)
        {
            Host = "";
            Path = path;
        }

        internal string Host { get; }
        internal int Port { get; }

        /// <summary>The Unix socket path, or null for a TCP endpoint.</summary>
        internal string? Path { get; }

        /// <summary>The host, unless it is a name that must be resolved.</summary>
        internal string? LiteralAddress => Path != null || IPAddress.TryParse(Host, out _) ? Host : null;

        public bool Equals(Endpoint? other) =>
            other != null && Host == other.Host && Port == other.Port && Path == other.Path;

        public override bool Equals(object? obj) => Equals(obj as Endpoint);

        public override int GetHashCode() => HashCode.Combine(Host, Port, Path);

        public override string ToString()
        {
            if (Path != null)
                return $"unix:{Path}";
            var host = Host.Contains(':') ? $"[{Host}]" : Host;
            return FormattableString.Invariant($"{host}:{Port}");
        }
    }

    /// <summary>A parsed URL: its endpoints, in order, and whether to use TLS.</summary>
    internal sealed class Target
    {
        private const string Forms = "ticketing://host:port, ticketing://host:port,host:port, ticketings://host:port (TLS) " +
                                     "or ticketing+unix:///path";

        internal Target(IReadOnlyList<Endpoint> endpoints, bool isTls)
        {
            Endpoints = endpoints;
            IsTls = isTls;
        }

        internal IReadOnlyList<Endpoint> Endpoints { get; }
        internal bool IsTls { get; }

        /// <summary>Parses server URLs.</summary>
        /// <remarks>
        /// Error messages omit any part of the URL that could be a password. If the scheme is unsupported,
        /// they show only the scheme, because a password could be anywhere in the rest of the URL.
        /// </remarks>
        internal static Target Parse(string url)
        {
            url = url.Trim().TrimStart('\uFEFF').TrimStart();
            if (url.Length > 0 && "\"'`\u2018\u2019\u201C\u201D".Contains(url[0]))
                throw Failure.Invalid("the URL is in quotes: remove them");
            var (scheme, rest) = CutScheme(url);
            if (scheme == null)
                throw Failure.Invalid($"the URL does not begin with a scheme: use {Forms}");
            if (scheme != "ticketing" && scheme != "ticketings" && scheme != "ticketing+unix")
                throw Failure.Invalid($"the URL begins with {scheme}://: use {Forms}");
            if (rest.IndexOfAny(new[] { '?', '#' }) >= 0)
                throw Failure.Invalid($"the URL has a query or a fragment, which is not allowed: use {Forms}");
            if (scheme == "ticketing+unix")
                return new Target(new[] { UnixSocket(rest) }, false);
            if (rest.Contains('@'))
            {
                throw Failure.Invalid("the URL contains a user or password: pass the secret as option Secret or in " +
                                      "TICKETING_SECRET");
            }
            var addresses = rest.Split(',').Select((text, at) => Bare(text.Trim(), at, scheme));
            return new Target(addresses.Select(Part).Distinct().ToArray(), scheme == "ticketings");
        }

        /// <summary>Returns the scheme in lower case, or null if there is none, and the remaining text.</summary>
        private static (string? Scheme, string Remainder) CutScheme(string text)
        {
            var end = text.IndexOf("://", StringComparison.Ordinal);
            var scheme = end < 0 ? "" : text.Substring(0, end).ToLowerInvariant();
            return IsHost(scheme.Replace("+", "")) ? (scheme, text.Substring(end + 3)) : (null, text);
        }

        /// <summary>Returns an address without its repeated scheme and its final slash.</summary>
        private static string Bare(string text, int at, string scheme)
        {
            var (again, address) = at > 0 ? CutScheme(text) : (null, text);
            if (again != null && again != scheme)
            {
                throw Failure.Invalid($"the URL mixes schemes: address {at + 1} must begin with {scheme}:// like the " +
                                      "first, or have no scheme");
            }
            if (address.EndsWith("/", StringComparison.Ordinal))
                address = address.Substring(0, address.Length - 1);
            if (address.Contains('/'))
                throw Failure.Invalid($"the URL has a path, which is not allowed: use {Forms}");
            return address;
        }

        private static Endpoint Part(string text, int at)
        {
            text = text.Trim();
            var endpoint = Address(text, DefaultPort);
            if (endpoint != null)
                return endpoint;
            if (text == "")
                throw Failure.Invalid($"address {at + 1} of the URL is empty: use {Forms}");
            var parts = text.Split(':');
            var named = IsHost(parts[0]) ? $" ({parts[0]})" : "";
            var hint = text.Any(char.IsWhiteSpace) ? " (it contains white space; separate addresses with commas)" :
                       parts.Length > 2 ? " (IPv6 addresses go in brackets)" : "";
            throw Failure.Invalid($"address {at + 1} of the URL{named} is not host:port with a port from 1 to 65535{hint}");
        }

        private static Endpoint UnixSocket(string rest)
        {
            if (rest.Length > 0 && "~$".Contains(rest[0]))
                throw Failure.Invalid($"nothing expanded the {rest[0]} in the URL: write the socket's full path");
            var path = Uri.UnescapeDataString(rest);
            if (!path.StartsWith("/", StringComparison.Ordinal) || path == "/" || path.Contains('\0'))
                throw Failure.Invalid("the URL has no absolute path: use ticketing+unix:///path");
            return new Endpoint(path);
        }

        /// <summary>Parses <c>host:port</c> or <c>[IPv6 address]:port</c>. The port is optional unless
        /// <c>defaultPort</c> is 0.</summary>
        internal static Endpoint? Address(string text, int defaultPort)
        {
            var isV6 = text.StartsWith("[", StringComparison.Ordinal);
            var end = text.IndexOf(isV6 ? ']' : ':');
            var host = end < 0 ? text : text.Substring(isV6 ? 1 : 0, isV6 ? end - 1 : end);
            var port = end < 0 ? "" : text.Substring(isV6 ? end + 1 : end);
            if (isV6 ? end < 0 || !IsV6(host) : !IsHost(host))
                return null;
            if (port.Length == 0)
                return defaultPort == 0 ? null : new Endpoint(host, defaultPort);
            var isNumber = ushort.TryParse(port.Substring(1), NumberStyles.None, CultureInfo.InvariantCulture, out var number);
            return port[0] == ':' && isNumber && number != 0 && port.Length <= 6 ? new Endpoint(host, number) : null;
        }

        private static bool IsV6(string host) =>
            IPAddress.TryParse(host, out var address) && address.AddressFamily == AddressFamily.InterNetworkV6;

        private static bool IsHost(string text) =>
            text.Length > 0 && text.All(letter => letter < 0x80 && (char.IsLetterOrDigit(letter) || "._-".Contains(letter)));
    }
}
