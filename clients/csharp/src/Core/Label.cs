using System;
using System.Linq;
using System.Text;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>The client's label, in the form that each protocol version accepts.</summary>
    internal sealed class Label
    {
        private readonly byte[] text;
        private readonly byte[] ascii;

        private Label(byte[] text, byte[] ascii)
        {
            this.text = text;
            this.ascii = ascii;
        }

        /// <summary>Builds a label from the client's name (sanitised and cut to fit), the language and the
        /// library's version.</summary>
        internal static Label FromName(string name, string version)
        {
            var tail = Encoding.ASCII.GetBytes($";csharp/{version}");
            var room = LabelBytesMax - tail.Length;
            var text = Utf8(name);
            var length = Math.Min(text.Length, room);
            while (length < text.Length && (text[length] & 0xC0) == 0x80) // Inside a character.
                length--;
            // A surrogate pair counts as one character.
            var ascii = name.Where(unit => !char.IsLowSurrogate(unit)).Select(unit => Printable(unit)).Take(room);
            return new Label(text.Take(length).Concat(tail).ToArray(), ascii.Concat(tail).ToArray());
        }

        /// <summary>Validates a label that the program has chosen.</summary>
        internal static Label Explicit(string label)
        {
            var text = Utf8(label);
            if (text.Length < LabelBytesMin || text.Length > LabelBytesMax || Encoding.UTF8.GetString(text) != label)
            {
                throw Failure.Invalid($"Label needs {LabelBytesMin} to {LabelBytesMax} bytes of UTF-8 without control " +
                                      $"characters (got \"{Checks.Sanitised(label)}\")");
            }
            return new Label(text, text.Select(value => Printable(value)).ToArray());
        }

        internal byte[] For(int version) => version >= Checks.SharingVersion ? text : ascii;

        /// <summary>Encodes text, with an underscore for each control character and unpaired surrogate.</summary>
        private static byte[] Utf8(string text) =>
            Encoding.GetEncoding("utf-8", new EncoderReplacementFallback("_"), DecoderFallback.ReplacementFallback)
                .GetBytes(text.Select(unit => char.IsControl(unit) ? '_' : unit).ToArray());

        private static byte Printable(int value) => (byte)(value < 0x21 || value > 0x7E ? '_' : value);
    }
}
