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
        internal static byte[] FromName(string name, string version)
        {
            var tail = Encoding.ASCII.GetBytes($";csharp/{version}");
            var room = LabelBytesMax - tail.Length;
            var text = Utf8(name);
            var length = Math.Min(text.Length, room);
            while (length < text.Length && (text[length] & 0xC0) == 0x80) // Inside a character.
                length--;
            return text.Take(length).Concat(tail).ToArray();
        }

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

        /// <summary>Encodes text, with an underscore for each control character and unpaired surrogate.</summary>
        private static byte[] Utf8(string text) =>
            Encoding.GetEncoding("utf-8", new EncoderReplacementFallback("_"), DecoderFallback.ReplacementFallback)
                .GetBytes(text.Select(unit => char.IsControl(unit) ? '_' : unit).ToArray());
    }
}
