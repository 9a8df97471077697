using System.Collections.Generic;
using System.Linq;
using Ticketing.Wire;

namespace Ticketing.Adapter
{
    // The harness commands (verbs) that test the codec.
    internal sealed partial class Verbs
    {
        private static Answer Encode(Fields fields)
        {
            if (fields.Word("dir") != "client")
                return Answer.Unsupported;
            var values = new Dictionary<string, object>(fields);
            if (fields.ContainsKey("keys"))
                values["keys"] = fields.List("keys");
            return Answer.Ok.With("wire", Codec.EncodeRequest(fields.Word("frame"), values));
        }

        private static Answer Decode(Fields fields)
        {
            if (fields.Word("dir") != "server")
                return Answer.Unsupported;
            if (fields.Word("frame") == "greeting")
            {
                var greeting = new Greeting(fields.Bytes("wire"));
                return Answer.Ok.With("frame", "greeting").With("min_version", greeting.MinVersion)
                    .With("max_version", greeting.MaxVersion).With("mode", greeting.Mode).With("slot", greeting.Slot)
                    .With("nonce", greeting.Nonce.ToArray());
            }
            var (name, values) = Codec.DecodeReply(fields.Bytes("wire"));
            return values.Aggregate(Answer.Ok.With("frame", name), (answer, one) => answer.With(one.Key, one.Value));
        }

        private static Answer Mac(Fields fields) => Answer.Ok.With("mac", Codec.Mac(fields));

        private static Answer ProofOf(Fields fields)
        {
            var welcome = new Reply
            {
                Code = (byte)fields.Number("role"),
                KeepaliveS = (ushort)fields.Number("keepalive_s"),
                Fingerprint = fields.Bytes("fingerprint"),
                Tail = fields.Bytes("leader"),
            };
            return Answer.Ok.With("proof", Proof.Of(fields.Bytes("secret"), fields.Bytes("greeting"),
                                                    fields.Bytes("client_nonce"), welcome));
        }

        private static Answer Nonce(Fields fields) =>
            Answer.Ok.With("nonce", Wire.Hello.ClientNonce(fields.Bytes("seed"), fields.Number("connection")));
    }
}
