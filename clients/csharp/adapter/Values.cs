using System;
using System.Collections.Generic;
using System.Globalization;
using System.Linq;
using System.Text;

namespace Ticketing.Adapter
{
    /// <summary>A request's field values, keyed by name. Each value is a number, a byte array, a string, or a
    /// list of these. Negative numbers are stored as long, and all others as ulong.</summary>
    internal sealed class Fields : Dictionary<string, object>
    {
        internal static Fields Parse(IEnumerable<string> words)
        {
            var fields = new Fields();
            foreach (var word in words)
            {
                var parts = word.Split('=', 2);
                var items = parts[1] == "" ? new object[0] : parts[1].Split(',').Select(ParseItem).ToArray();
                fields[parts[0]] = items.Length == 1 ? items[0] : items;
            }
            return fields;
        }

        internal string Word(string name, string without = "") =>
            TryGetValue(name, out var value) ? Convert.ToString(value, CultureInfo.InvariantCulture)! : without;

        internal ulong Number(string name, ulong without = 0) => TryGetValue(name, out var value) ? (ulong)value : without;

        internal bool Flag(string name) => Number(name) == 1;

        internal byte[] Bytes(string name) => (byte[])this[name];

        internal string? Text(string name) => TryGetValue(name, out var value) ? Decode((byte[])value) : null;

        /// <summary>Maps invalid UTF-8 to unpaired surrogates, so that invalid text remains invalid as a
        /// string.</summary>
        internal static string Decode(byte[] bytes)
        {
            var text = Encoding.UTF8.GetString(bytes);
            return Encoding.UTF8.GetBytes(text).SequenceEqual(bytes) ? text : text.Replace('\uFFFD', '\uD800');
        }

        /// <summary>Reads a whole number, clamped to the range of an int.</summary>
        internal int? Int(string name)
        {
            if (!TryGetValue(name, out var value))
                return null;
            if (value is string)
                throw new TicketingException(ErrorKind.InvalidArgument, $"{name} can't be written as an int");
            return (int)Math.Clamp(Convert.ToDecimal(value, CultureInfo.InvariantCulture), int.MinValue, int.MaxValue);
        }

        /// <summary>Returns a field as a list of byte arrays, even if it holds a single item.</summary>
        internal byte[][] List(string name) =>
            this[name] is object[] items ? items.Cast<byte[]>().ToArray() : new[] { Bytes(name) };

        /// <summary>Reads a duration given in milliseconds or nanoseconds. The result is rounded up and
        /// clamped to the range of a TimeSpan.</summary>
        internal TimeSpan? Duration(string name)
        {
            decimal ticks;
            if (TryGetValue($"{name}_ms", out var value))
                ticks = Convert.ToDecimal(value, CultureInfo.InvariantCulture) * TimeSpan.TicksPerMillisecond;
            else if (TryGetValue($"{name}_ns", out value))
                ticks = Math.Ceiling(Convert.ToDecimal(value, CultureInfo.InvariantCulture) / 100);
            else
                return null;
            return TimeSpan.FromTicks((long)Math.Max(long.MinValue, Math.Min(long.MaxValue, ticks)));
        }

        private static object ParseItem(string text)
        {
            if (text.StartsWith("x:", StringComparison.Ordinal))
            {
                var places = Enumerable.Range(1, text.Length / 2 - 1);
                return places.Select(at => Convert.ToByte(text.Substring(2 * at, 2), 16)).ToArray();
            }
            if (text.StartsWith("r:", StringComparison.Ordinal))
                return Enumerable.Repeat(Convert.ToByte(text.Substring(2, 2), 16), int.Parse(text.Substring(5))).ToArray();
            if (ulong.TryParse(text, NumberStyles.None, CultureInfo.InvariantCulture, out var number))
                return number;
            return long.TryParse(text, NumberStyles.AllowLeadingSign, CultureInfo.InvariantCulture, out var negative)
                ? (object)negative : text;
        }
    }

    /// <summary>The adapter's answer to a request, consisting of a status and fields.</summary>
    internal sealed class Answer
    {
        private readonly StringBuilder text;

        private Answer(string status) => text = new StringBuilder(status);

        internal static Answer Ok => new Answer("ok");

        internal static Answer Unsupported => new Answer("unsupported");

        internal static Answer Fail(string why) => new Answer("fail").With("text", Encoding.UTF8.GetBytes(why));

        internal static Answer Error(string kind) => new Answer("err").With("kind", kind);

        internal Answer With(string name, object value)
        {
            text.Append(' ').Append(name).Append('=').Append(Show(value));
            return this;
        }

        public override string ToString() => text.ToString();

        private static string Show(object value) => value switch
        {
            byte[] bytes => "x:" + BitConverter.ToString(bytes).Replace("-", "").ToLowerInvariant(),
            byte[][] list => string.Join(",", list.Select(Show)),
            _ => Convert.ToString(value, CultureInfo.InvariantCulture)!,
        };
    }
}
