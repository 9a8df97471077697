using System;
using System.ComponentModel;
using System.Diagnostics;
using System.Security.Cryptography.X509Certificates;
using Ticketing.Driver;

namespace Ticketing
{
    /// <summary>Client settings. The client takes a copy when it is created.</summary>
    /// <remarks>Serialisers and loggers can't write the secret, because its properties return a placeholder.</remarks>
    public sealed class ClientOptions
    {
        private string? secret;
        private byte[]? secretBytes;

        /// <summary>The secret that clients and servers share, up to 1,024 bytes. Never put it in the
        /// URL.</summary>
        /// <remarks>Default: the environment variable <c>TICKETING_SECRET</c>, or else the first secret in the
        /// file that <c>TICKETING_SECRET_FILE</c> names, or else an empty secret. That file is read again
        /// for each new connection.</remarks>
        /// <value>A placeholder for the secret, unless the secret is null or empty. To copy the secret, assign the
        /// placeholder to this property of other options.</value>
#if NET
        [System.Text.Json.Serialization.JsonConverter(typeof(Json.SecretJsonConverter))]
#endif
        public string? Secret
        {
            get => secret;
            set => secret = Placeholders.Hide(value);
        }

        /// <summary>The shared secret as raw bytes, for binary secrets. Set either this or <see
        /// cref="Secret"/>, but not both.</summary>
        /// <value>A placeholder, as for <see cref="Secret"/>.</value>
#if NET
        [System.Text.Json.Serialization.JsonConverter(typeof(Json.SecretBytesJsonConverter))]
#endif
        public byte[]? SecretBytes
        {
            get => secretBytes;
            set => secretBytes = Placeholders.Hide(value);
        }

        /// <summary>The name that identifies this client in the server logs and in <see
        /// cref="Holder.Name"/>.</summary>
        /// <remarks>Defaults to the <c>TICKETING_NAME</c> environment variable, or <c>host:pid</c> if that is
        /// unset. A name that doesn't fit into the label is cut, and ends in an ellipsis. The client warns of that if you
        /// chose the name.</remarks>
        public string? Name { get; set; }

        /// <summary>A prefix added to every key sent to the server. It counts towards the 128-byte limit.
        /// Tickets report their keys without the prefix.</summary>
        /// <remarks>The client doesn't take its prefix from <c>TICKETING_KEY_PREFIX</c>. If that variable is set, a prefix is
        /// required: pass the variable's value, or <c>""</c> for none.</remarks>
        public string? KeyPrefix { get; set; }

        /// <summary>The prefix as raw bytes, for binary keys. Set either this or <see cref="KeyPrefix"/>, but not
        /// both.</summary>
        public byte[]? KeyPrefixBytes { get; set; }

        /// <summary>Whether the configuration of <c>AddTicketing</c> has a prefix. An empty one leaves <see cref="KeyPrefix"/>
        /// null, so that code can fill it in. This is a field, because the binder would take a property for a setting.</summary>
        internal bool HasPrefixSetting = false;

        /// <summary>The default options for every acquire call.</summary>
        public AcquireOptions? Defaults { get; set; }

        /// <summary>The TLS settings for <c>ticketings://</c> URLs.</summary>
        /// <remarks>By default, the client trusts the system's certificate authorities.</remarks>
        public TlsOptions? Tls { get; set; }

        /// <summary>Pins the client to the cluster with this 32-byte fingerprint.</summary>
        public byte[]? Fingerprint { get; set; }

        /// <summary>How long <see cref="TicketingClient.ConnectAsync"/> keeps trying. By default, each
        /// endpoint is tried once. The client's constructor refuses this option.</summary>
        public TimeSpan ConnectFor { get; set; }

        /// <summary>The reply timeout for try-acquire, extend, release, adopt, inspect and ping calls.
        /// Default: 10 seconds.</summary>
        public TimeSpan ReplyTimeout { get; set; } = TimeSpan.FromMilliseconds(ConstantsGen.ClientReplyTimeoutMs);

        /// <summary>Whether closing the client releases the tickets that are still held. Default: false.</summary>
        /// <remarks>It frees their keys even under running work, so turn it on only if no work can still be running
        /// when the client closes.</remarks>
        public bool ReleaseOnClose { get; set; }

        /// <summary>A hook that receives events one at a time, in order, on a dedicated thread.</summary>
        /// <remarks>
        /// A slow hook delays later events but not the client itself. Once 1,024 events are queued, the
        /// client drops new ones and logs a warning.
        /// </remarks>
        public Action<TicketingEvent>? OnEvent { get; set; }

        /// <summary>A callback that receives the client's log messages. By default, messages go to <see
        /// cref="Trace"/>, and warnings also go to standard error unless you have added a trace
        /// listener.</summary>
        /// <remarks>The callback may be invoked from several threads concurrently. If it blocks, it delays
        /// neither renewals nor the notice of a loss.</remarks>
        public Action<TraceLevel, string>? Log { get; set; }

        /// <summary>The client id, for deterministic tests. Default: random.</summary>
        public ulong? ClientId { get; set; }

        /// <summary>The 16-byte seed for nonces, for deterministic tests. Default: random.</summary>
        public byte[]? Seed { get; set; }

        /// <summary>The client's label, for deterministic tests. It must be 1 to 64 bytes of UTF-8,
        /// without control characters. Default: <c>name;csharp/version</c>.</summary>
        public string? Label { get; set; }

        /// <summary>Tells Json.NET not to write <see cref="Secret"/>.</summary>
        [EditorBrowsable(EditorBrowsableState.Never)]
        public bool ShouldSerializeSecret() => false;

        /// <summary>Tells Json.NET not to write <see cref="SecretBytes"/>.</summary>
        [EditorBrowsable(EditorBrowsableState.Never)]
        public bool ShouldSerializeSecretBytes() => false;
    }

    /// <summary>The client's TLS settings. TLS 1.2 or later is always required.</summary>
    /// <remarks>If a file has become unusable, the client warns and keeps what it read last.</remarks>
    public sealed class TlsOptions
    {
        /// <summary>The certificate authorities to trust, replacing the system trust store.</summary>
        public X509Certificate2Collection? Authorities { get; set; }

        /// <summary>The client certificate and its private key, used if the server requests client
        /// authentication.</summary>
        public X509Certificate2? ClientCertificate { get; set; }

        /// <summary>A PEM file with the certificate authorities to trust. It is read for each new connection.
        /// Default: the environment variable <c>TICKETING_CA_FILE</c>.</summary>
        public string? CaFile { get; set; }

        /// <summary>A PEM file with the client certificate and its issuers. It is read for each new
        /// connection. Default: the environment variable <c>TICKETING_CLIENT_CERT_FILE</c>.</summary>
        public string? ClientCertificateFile { get; set; }

        /// <summary>A PEM file with the client's unencrypted private key. Default: the environment variable
        /// <c>TICKETING_CLIENT_KEY_FILE</c>, or else <see cref="ClientCertificateFile"/>.</summary>
        public string? ClientKeyFile { get; set; }

        /// <summary>The name that the server's certificate must match. Default: the host in the
        /// URL.</summary>
        public string? ServerName { get; set; }
    }
}
