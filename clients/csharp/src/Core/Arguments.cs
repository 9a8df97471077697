using System;
using System.Collections.Generic;
using System.Globalization;
using System.Linq;
using System.Text;
using System.Threading;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>Validates arguments before anything is sent, and formats values for messages.</summary>
    internal static class Arguments
    {
        /// <summary>Returns the keys in bytewise order, with duplicates removed. The returned keys don't
        /// include the client's prefix.</summary>
        internal static IReadOnlyList<LockKey> Set(IReadOnlyCollection<LockKey> keys, LockKey prefix)
        {
            foreach (var key in keys)
                CheckKey(key, prefix);
            var different = keys.Distinct().OrderBy(key => key).ToArray();
            if (different.Length < 1 || different.Length > SetKeysMax)
                throw Failure.Invalid($"a set needs 1 to {SetKeysMax} different keys (got {different.Length})");
            return different;
        }

        internal static void CheckKey(LockKey key, LockKey prefix)
        {
            if (key.IsBroken)
                throw Failure.Invalid("the key is not valid Unicode");
            if (key.Length == 0)
                throw Failure.Invalid($"the key is empty: it must have 1 to {KeyBytesMax} bytes");
            var length = prefix.Length + key.Length;
            if (length > KeyBytesMax)
            {
                var counted = prefix.Length == 0 ? "" : " with its prefix";
                throw Failure.Invalid($"the key has {length} bytes{counted}: at most {KeyBytesMax} are allowed");
            }
        }

        internal static LockKey Prefix(string name, LockKey prefix)
        {
            if (prefix.IsBroken)
                throw Failure.Invalid($"{name} is not valid Unicode");
            if (prefix.Length >= KeyBytesMax)
            {
                throw Failure.Invalid(
                    $"{name} has {prefix.Length} bytes: at most {KeyBytesMax - 1} leave room for a key");
            }
            return prefix;
        }

        /// <summary>Converts a duration to milliseconds, rounding up.</summary>
        internal static uint WholeMs(string name, TimeSpan value, bool canBeZero = true)
        {
            if (value == Timeout.InfiniteTimeSpan)
                throw Failure.Invalid($"{name} can't be infinite (by default, a ticket is renewed for as long as you have it)");
            if (value < TimeSpan.Zero)
                throw Failure.Invalid($"{name} must not be negative (got {value})");
            if (value == TimeSpan.Zero && !canBeZero)
                throw Failure.Invalid($"{name} must be greater than 0");
            var ms = (value.Ticks - 1) / TimeSpan.TicksPerMillisecond + 1;
            if (value > TimeSpan.Zero && ms > WaitMsMax)
                throw Failure.Invalid($"{name} must be at most {WaitMsMax} ms (got {value})");
            return value == TimeSpan.Zero ? 0 : (uint)ms;
        }

        /// <summary>Converts a timeout to milliseconds. The usual ways to say "no limit" give the largest
        /// value, which the protocol reads as an unlimited wait.</summary>
        internal static uint TimeoutMs(string name, TimeSpan value, bool canBeZero = true) =>
            value == Timeout.InfiniteTimeSpan || value == TimeSpan.MaxValue ? WaitMsForever : WholeMs(name, value, canBeZero);

        /// <summary>Validates the options for an acquire call and converts them to the core's internal
        /// representation.</summary>
        internal static Terms Terms(AcquireOptions? options)
        {
            if (options == null)
                return default;
            if (options.WaitForever && options.WaitTimeout != null)
                throw Failure.Invalid("set either WaitTimeout or WaitForever, not both");
            uint? lease = null;
            uint? wait = null;
            if (options.Lease != null)
                lease = WholeMs("Lease", options.Lease.Value, canBeZero: false);
            if (options.WaitTimeout != null)
                wait = TimeoutMs("WaitTimeout", options.WaitTimeout.Value);
            return new Terms(lease, options.WaitForever ? WaitMsForever : wait, options.AutoExtend, Limit(options));
        }

        /// <summary>Returns the limit to send, or null for an exclusive ticket.</summary>
        private static ushort? Limit(AcquireOptions options)
        {
            if (options.Shared && options.Limit != null)
                throw Failure.Invalid("set either Limit or Shared, not both");
            if (options.Shared)
                return HolderLimitShared;
            if (options.Limit < 1 || options.Limit > HolderLimitMax)
                throw Failure.Invalid($"Limit must be 1 to {HolderLimitMax} (got {options.Limit})");
            return options.Limit >= HolderLimitMin ? (ushort?)options.Limit : null;
        }

        /// <summary>Returns the options, after checking that they have no limit and don't ask for a reader.</summary>
        internal static AcquireOptions? Unshared(string what, AcquireOptions? options) => options?.HasSharing == true
            ? throw Failure.Invalid($"{what} can't have Limit or Shared: they apply only to acquiring a single key")
            : options;

        /// <summary>Validates and converts the options for a call that does not wait for a key.</summary>
        internal static Terms TermsWithoutWait(string call, AcquireOptions? options, uint? waitMs)
        {
            if (options != null && (options.WaitForever || options.WaitTimeout != null))
                throw Failure.Invalid($"{call} does not wait for a key: remove WaitTimeout and WaitForever");
            var terms = Terms(options);
            return new Terms(terms.LeaseMs, waitMs, terms.AutoExtend, terms.Limit);
        }

        /// <summary>Validates a secret. Error messages never reveal any part of it.</summary>
        internal static byte[] Secret(byte[] secret)
        {
            if (secret.Any(value => value == 0 || value == '\r' || value == '\n'))
                throw Failure.Invalid("the secret contains a NUL or a line break");
            if (secret.Length > SecretBytesMax)
                throw Failure.Invalid($"the secret has {secret.Length} bytes: at most {SecretBytesMax} are allowed");
            return secret.ToArray();
        }

        /// <summary>Formats keys for use in a message.</summary>
        internal static string Quoted(IEnumerable<LockKey> keys) => string.Join(", ", keys.Select(Quoted));

        internal static string Quoted(LockKey key)
        {
            var text = new StringBuilder("\"");
            foreach (var value in key.Span)
            {
                if (value < 0x20 || value > 0x7E || value == '"' || value == '\\')
                    text.Append("\\x").Append(value.ToString("x2", CultureInfo.InvariantCulture));
                else
                    text.Append((char)value);
            }
            return text.Append('"').ToString();
        }

        /// <summary>Returns an enum value's canonical name, as used by the server and all clients (for
        /// example, <c>lease_over</c>).</summary>
        internal static string Word(Enum value) =>
            string.Concat(value.ToString().Select((letter, at) =>
                char.IsUpper(letter) ? (at == 0 ? "" : "_") + char.ToLowerInvariant(letter) : letter.ToString()));
    }
}
