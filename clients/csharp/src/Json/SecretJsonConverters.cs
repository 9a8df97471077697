#if NET
using System;
using System.ComponentModel;
using System.Text.Json;
using System.Text.Json.Serialization;

namespace Ticketing.Json
{
    /// <summary>Reads <see cref="ClientOptions.Secret"/>, and writes null in its place.</summary>
    /// <remarks>It is public because the serialiser's source generator needs that.</remarks>
    [EditorBrowsable(EditorBrowsableState.Never)]
    public sealed class SecretJsonConverter : JsonConverter<string>
    {
        /// <inheritdoc/>
        public override string? Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
            reader.GetString();

        /// <inheritdoc/>
        public override void Write(Utf8JsonWriter writer, string value, JsonSerializerOptions options) =>
            writer.WriteNullValue();
    }

    /// <summary>Reads <see cref="ClientOptions.SecretBytes"/>, and writes null in its place.</summary>
    /// <remarks>It is public because the serialiser's source generator needs that.</remarks>
    [EditorBrowsable(EditorBrowsableState.Never)]
    public sealed class SecretBytesJsonConverter : JsonConverter<byte[]>
    {
        /// <inheritdoc/>
        public override byte[] Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
            reader.GetBytesFromBase64();

        /// <inheritdoc/>
        public override void Write(Utf8JsonWriter writer, byte[] value, JsonSerializerOptions options) =>
            writer.WriteNullValue();
    }
}
#endif
