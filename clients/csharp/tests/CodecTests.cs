using System;
using System.Collections.Generic;
using System.Globalization;
using System.IO;
using System.Linq;
using Ticketing.Adapter;
using Ticketing.Wire;
using Xunit;

namespace Ticketing.Tests
{
    /// <summary>Tests the client's encoders and decoders against the golden vectors that all clients share.</summary>
    public class CodecTests
    {
        private static readonly string[] NoFields = "id frame dir flags why wire error layer answer hash result".Split(' ');

        // REQ-FRAME-BYTES: each request in the test vectors encodes to the expected bytes.
        [Fact]
        public void RequestsEncodeAsInTheVectors()
        {
            foreach (var stanza in Stanzas("v5-client.vec"))
                Assert.Equal(Unhex(stanza["wire"]), Codec.EncodeRequest(stanza["frame"], Fields(stanza)));
        }

        [Fact]
        public void RepliesDecodeAsInTheVectors()
        {
            foreach (var stanza in Stanzas("v5-server.vec"))
            {
                var (name, values) = Codec.DecodeReply(Unhex(stanza["wire"]));
                Assert.Equal(stanza["frame"], name);
                Assert.Equal(Fields(stanza).Keys, values.Keys);
                Assert.Equal(Fields(stanza).Values, values.Values);
            }
        }

        // REQ-FRAME-OP REQ-FRAME-LENGTH: malformed replies are rejected.
        [Fact]
        public void MalformedRepliesAreRejected()
        {
            foreach (var stanza in Stanzas("v5-server-malformed.vec"))
                Assert.Throws<MalformedException>(() => Codec.DecodeReply(Unhex(stanza["wire"])));
        }

        // REQ-FRAME-SPLIT REQ-FRAME-BATCH: the reader returns the same replies whether the data arrives all
        // at once or byte by byte.
        [Fact]
        public void RepliesAreReadFromChunksOfAnySize()
        {
            var frames = Stanzas("v5-server.vec").Select(stanza => Unhex(stanza["wire"])).ToArray();
            var all = frames.SelectMany(frame => frame).ToArray();
            var expected = frames.Select(frame => Reply.Parse(frame).Id).ToArray();
            foreach (var size in new[] { 1, 2, 7, 100, all.Length })
            {
                var reader = new ReplyReader();
                var ids = new List<ulong>();
                var buffer = new byte[size]; // Reused for each read, as in the driver.
                for (var at = 0; at < all.Length; at += size)
                {
                    var count = Math.Min(size, all.Length - at);
                    Array.Copy(all, at, buffer, 0, count);
                    reader.Add(buffer.AsMemory(0, count));
                    for (var reply = reader.Next(); reply != null; reply = reader.Next())
                        ids.Add(reply.Id);
                }
                Assert.Equal(expected, ids);
            }
        }

        private static List<Dictionary<string, string>> Stanzas(string name)
        {
            var text = File.ReadAllText(Path.Combine(TestServer.Repository, "spec", "vectors", name));
            var stanzas = text.Trim().Split("\n\n").Skip(1).Select(part => part.Split('\n').Select(line => line.Split(':', 2))
                .ToDictionary(pair => pair[0], pair => pair[1].TrimStart())).ToList();
            Assert.NotEqual(0, stanzas.Count);
            return stanzas;
        }

        private static Dictionary<string, object> Fields(Dictionary<string, string> stanza) =>
            stanza.Where(one => !NoFields.Contains(one.Key)).ToDictionary(one => one.Key, one => Value(one.Key, one.Value));

        private static object Value(string name, string text)
        {
            if (name == "keys")
                return text.Split(',').Select(Unhex).ToArray();
            return text.StartsWith("x:", StringComparison.Ordinal) ? (object)Unhex(text)
                                                                   : ulong.Parse(text, CultureInfo.InvariantCulture);
        }

        private static byte[] Unhex(string text)
        {
            var digits = text.StartsWith("x:", StringComparison.Ordinal) ? text.Substring(2) : text;
            return Enumerable.Range(0, digits.Length / 2).Select(at => Convert.ToByte(digits.Substring(2 * at, 2), 16)).ToArray();
        }
    }
}
