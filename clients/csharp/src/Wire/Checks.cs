using System;
using System.Linq;
using System.Text;
using static Ticketing.ConstantsGen;

namespace Ticketing.Wire
{
    /// <summary>Rejects values that are invalid in the protocol.</summary>
    internal static class Checks
    {
        /// <summary>Decodes a label, which must be UTF-8 without control characters.</summary>
        internal static string Label(ReadOnlySpan<byte> bytes)
        {
            var text = Encoding.UTF8.GetString(bytes);
            if (bytes.Length > LabelBytesMax || text.Any(char.IsControl) || !bytes.SequenceEqual(Encoding.UTF8.GetBytes(text)))
                throw new MalformedException($"the label \"{Sanitised(bytes)}\" is not valid");
            return text;
        }

        internal static void Welcome(int role, int keepaliveS)
        {
            if (role > RoleUnknown)
                throw new MalformedException($"role {role} is unknown");
            if (keepaliveS < KeepaliveSMin || keepaliveS > KeepaliveSMax)
                throw new MalformedException($"keepalive_s {keepaliveS} is not {KeepaliveSMin} to {KeepaliveSMax}");
        }

        internal static void DropReason(int reason)
        {
            if (reason < DropLeaseOver || reason > DropOtherClient)
                throw new MalformedException($"reason {reason} is unknown");
        }

        internal static void ErrorCode(int code)
        {
            if (!Errors.ContainsKey(code))
                throw new MalformedException($"code {code} is unknown");
        }

        /// <summary>Sanitises untrusted text by replacing everything except printable ASCII with question
        /// marks.</summary>
        internal static string Sanitised(string text)
        {
            var clean = new StringBuilder(text);
            for (var at = 0; at < clean.Length; at++)
            {
                if (clean[at] < 0x20 || clean[at] > 0x7E)
                    clean[at] = '?';
            }
            return clean.ToString();
        }

        /// <summary>Converts bytes from a frame to text, replacing everything except printable ASCII with
        /// question marks.</summary>
        internal static string Sanitised(ReadOnlySpan<byte> text)
        {
            var clean = new StringBuilder(text.Length);
            foreach (var value in text)
                clean.Append(value < 0x20 || value > 0x7E ? '?' : (char)value);
            return clean.ToString();
        }
    }
}
