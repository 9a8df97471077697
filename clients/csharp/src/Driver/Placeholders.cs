using System;
using System.Runtime.CompilerServices;
using System.Text;
using System.Threading;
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
        private static long count;

        internal static string? Hide(string? secret) => secret?.Length > 0 ? Hide(secret, NewText()) : secret;

        internal static byte[]? Hide(byte[]? secret) =>
            secret?.Length > 0 ? Hide(secret, Encoding.ASCII.GetBytes(NewText())) : secret;

        /// <summary>Returns the secret that a placeholder stands for. Any other value is returned as it is.</summary>
        internal static T? Reveal<T>(T? value) where T : class =>
            value != null && Secrets.TryGetValue(value, out var secret) ? (T)secret : value;

        /// <summary>Throws if the secret is only the text of a placeholder, such as one that was read from a file.</summary>
        internal static void RefuseText(byte[] secret)
        {
            if (secret.AsSpan().StartsWith(Encoding.ASCII.GetBytes(Start)))
                throw Failure.Invalid("the secret is the text of a placeholder from ClientOptions: pass the real secret");
        }

        private static T Hide<T>(T secret, T placeholder) where T : class
        {
            if (Secrets.TryGetValue(secret, out _))
                return secret;
            Secrets.Add(placeholder, secret);
            return placeholder;
        }

        /// <summary>Numbers the texts, because a program that compares two of them must not miss a new secret.</summary>
        private static string NewText() => FormattableString.Invariant($"{Start}{Interlocked.Increment(ref count)})");
    }
}
