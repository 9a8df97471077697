using System;
using System.Runtime.CompilerServices;
using System.Security.Cryptography;
using System.Text;
using Ticketing.Core;

namespace Ticketing.Driver
{
    /// <summary>Gives the options a placeholder to return instead of a secret.</summary>
    /// <remarks>Loggers such as Serilog print every public property, and the configuration binder skips a property
    /// without a public getter. A placeholder leads back to its secret by its identity, not by its text, so a program
    /// can still assign it to other options. Null and empty values stand for themselves.</remarks>
    internal static class Placeholders
    {
        private const string Start = "(hidden secret ";

        private static readonly ConditionalWeakTable<object, object> Secrets = new ConditionalWeakTable<object, object>();
        private static readonly byte[] Key = RandomKey();

        internal static string? Hide(string? secret) => secret?.Length > 0 ? Hide(secret, Text(secret)) : secret;

        internal static byte[]? Hide(byte[]? secret) =>
            secret?.Length > 0 ? Hide(secret, Encoding.ASCII.GetBytes(Text(secret))) : secret;

        /// <summary>Returns the secret that a placeholder stands for. Any other value is returned as it is.</summary>
        internal static T? Reveal<T>(T? value) where T : class =>
            value != null && Secrets.TryGetValue(value, out var secret) ? (T)secret : value;

        /// <summary>Throws if the secret is only the text of a placeholder, such as one that was read from a file.</summary>
        internal static void RefuseText(byte[] secret)
        {
            if (secret.AsSpan().StartsWith(Encoding.ASCII.GetBytes(Start)))
                throw Failure.Invalid(
                    "the secret is the text of a placeholder from ClientOptions: pass the real secret, and trim it beforehand");
        }

        private static T Hide<T>(T secret, T placeholder) where T : class
        {
            if (Secrets.TryGetValue(secret, out _))
                return secret;
            Secrets.Add(placeholder, secret);
            return placeholder;
        }

        /// <summary>Ends the text with a space if trimming would change the secret. Otherwise <c>Trim()</c> would return
        /// the placeholder itself, and the client would silently use the untrimmed secret.</summary>
        private static string Text(string secret) => Text(Encoding.UTF8.GetBytes(secret)) + (secret == secret.Trim() ? "" : " ");

        /// <summary>Gives equal secrets equal texts, because a program may compare them after a reload. The key is
        /// random, so a reader of the log can't test guesses against the text.</summary>
        private static string Text(byte[] secret)
        {
            using var hmac = new HMACSHA256(Key);
            return FormattableString.Invariant($"{Start}{BitConverter.ToUInt64(hmac.ComputeHash(secret), 0):x16})");
        }

        private static byte[] RandomKey()
        {
            var key = new byte[32];
            RandomNumberGenerator.Fill(key);
            return key;
        }
    }
}
