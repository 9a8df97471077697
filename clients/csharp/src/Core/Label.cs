using System;
using System.Linq;
using System.Text;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>Makes the label that the client sends in its hello.</summary>
    internal static class Label
    {
        /// <summary>Builds a label from the client's name (sanitised and cut to fit), the language and the
        /// library's version.</summary>
        internal static byte[] FromName(string name, string version) => Utf8((Cut(name, version) ?? name) + Tail(version));

        /// <summary>Returns a warning if <see cref="FromName"/> cuts the name, and otherwise null.</summary>
        internal static string? CutWarning(string name, string version) => Cut(name, version) is string cut
            ? $"the name \"{Encoding.UTF8.GetString(Utf8(name))}\" is too long, so others see it as \"{cut}\"; " +
              $"use at most {Room(version)} bytes"
            : null;

        /// <summary>Validates a label that the program has chosen.</summary>
        internal static byte[] Explicit(string label)
        {
            var text = Utf8(label);
            if (text.Length < LabelBytesMin || text.Length > LabelBytesMax || Encoding.UTF8.GetString(text) != label)
            {
                throw Failure.Invalid($"Label needs {LabelBytesMin} to {LabelBytesMax} bytes of UTF-8 without control " +
                                      $"characters (got \"{Checks.Sanitised(label)}\")");
            }
            return text;
        }

        private static string Tail(string version) => $";csharp/{version}";

        private static int Room(string version) => LabelBytesMax - Tail(version).Length;

        /// <summary>Returns the start of a name and an ellipsis, or null if the whole name fits.</summary>
        private static string? Cut(string name, string version)
        {
            var text = Utf8(name);
            if (text.Length <= Room(version))
                return null;
            var length = Room(version) - Utf8("…").Length;
            while ((text[length] & 0xC0) == 0x80) // Inside a character.
                length--;
            return Encoding.UTF8.GetString(text, 0, length) + "…";
        }

        /// <summary>Encodes text, with an underscore for each control character and unpaired surrogate.</summary>
        private static byte[] Utf8(string text) =>
            Encoding.GetEncoding("utf-8", new EncoderReplacementFallback("_"), DecoderFallback.ReplacementFallback)
                .GetBytes(text.Select(unit => char.IsControl(unit) ? '_' : unit).ToArray());
    }
}
