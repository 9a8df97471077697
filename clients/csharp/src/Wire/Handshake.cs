using System;
using System.Buffers.Binary;
using System.Linq;
using System.Security.Cryptography;
using static Ticketing.ConstantsGen;

namespace Ticketing.Wire
{
    /// <summary>The first message that a server sends on a new connection.</summary>
    internal sealed class Greeting
    {
        internal Greeting(byte[] data)
        {
            if (data.Length != GreetingBytes || !Begins(data))
                throw new MalformedException("no greeting from a ticketing server");
            Raw = data;
            // Validate the mode field only if the server speaks this client's protocol version.
            if (SpeaksOurVersion && Mode != ModeStandalone && Mode != ModeCluster)
                throw new MalformedException($"mode {Mode} is unknown");
        }

        internal byte[] Raw { get; }
        internal byte MinVersion => Raw[6];
        internal byte MaxVersion => Raw[7];
        internal byte Mode => Raw[8];
        internal byte Slot => Raw[9];
        internal ReadOnlySpan<byte> Nonce => Raw.AsSpan(10);
        internal bool SpeaksOurVersion => MinVersion <= ProtocolVersion && ProtocolVersion <= MaxVersion;

        /// <summary>Returns whether these bytes could be the start of a greeting.</summary>
        internal static bool Begins(ReadOnlySpan<byte> data) =>
            GreetingMagic.StartsWith(data.Slice(0, Math.Min(data.Length, GreetingMagic.Length)));
    }

    /// <summary>The handshake message that identifies the client to the server.</summary>
    internal sealed class Hello
    {
        internal Hello(byte version, ulong clientId, uint connection, byte[] nonce, byte[] label)
        {
            Identity = new byte[13 + nonce.Length];
            Identity[0] = version;
            BinaryPrimitives.WriteUInt64BigEndian(Identity.AsSpan(1), clientId);
            BinaryPrimitives.WriteUInt32BigEndian(Identity.AsSpan(9), connection);
            nonce.CopyTo(Identity, 13);
            Label = label;
        }

        private byte[] Identity { get; }
        private byte[] Label { get; }

        /// <summary>Derives the client's nonce for a connection. The same seed and connection number always
        /// produce the same nonce.</summary>
        internal static byte[] ClientNonce(byte[] seed, ulong connection)
        {
            var number = new byte[8];
            BinaryPrimitives.WriteUInt64BigEndian(number, connection);
            using var hash = SHA256.Create();
            return hash.ComputeHash(Bytes.Join(NonceContext, seed, number)).Take(ClientNonceBytes).ToArray();
        }

        internal byte[] Mac(byte[] secret, byte[] greeting) =>
            Bytes.Hmac(secret, Bytes.Join(MacContextClient, greeting, Identity, Label));

        /// <summary>Encodes the hello frame, including its MAC.</summary>
        internal byte[] Frame(byte[] secret, byte[] greeting)
        {
            var length = Identity.Length + ClientMacBytes + Label.Length;
            var header = new[] { OpHello, (byte)(length >> 8), (byte)length };
            return Bytes.Join(header, Identity, Mac(secret, greeting), Label);
        }
    }

    /// <summary>Computes the MAC that proves the server knows the secret.</summary>
    internal static class Proof
    {
        internal static byte[] Of(byte[] secret, byte[] greeting, byte[] clientNonce, Reply welcome)
        {
            var values = new[] { welcome.Code, (byte)(welcome.KeepaliveS >> 8), (byte)welcome.KeepaliveS };
            return Bytes.Hmac(secret, Bytes.Join(MacContextServer, greeting, clientNonce, values,
                                                 welcome.Fingerprint, welcome.Tail));
        }

        /// <summary>Compares two byte arrays in constant time.</summary>
        internal static bool Same(byte[] one, byte[] other) => CryptographicOperations.FixedTimeEquals(one, other);
    }

    /// <summary>Helpers for concatenating and hashing byte arrays.</summary>
    internal static class Bytes
    {
        internal static byte[] Join(ReadOnlySpan<byte> context, params byte[][] parts)
        {
            var joined = new byte[context.Length + parts.Sum(part => part.Length)];
            context.CopyTo(joined);
            var at = context.Length;
            foreach (var part in parts)
            {
                part.CopyTo(joined, at);
                at += part.Length;
            }
            return joined;
        }

        internal static byte[] Hmac(byte[] secret, byte[] data)
        {
            using var hmac = new HMACSHA256(secret);
            return hmac.ComputeHash(data);
        }
    }
}
