using System;
using System.Reflection;
using System.Runtime.Versioning;
using System.Text;
using System.Text.Json;
using Xunit;
using NewtonsoftJson = Newtonsoft.Json.JsonConvert;

namespace Ticketing.Tests
{
    /// <summary>Tests that serialisers read the options' secret, but don't write it.</summary>
    public class SecrecyTests
    {
        private const string Secret = "hunter2-hunter2";

        private static readonly byte[] Bytes = Encoding.ASCII.GetBytes(Secret);
        private static readonly string Base64 = Convert.ToBase64String(Bytes);
        private static readonly string Json = $"{{\"Secret\":\"{Secret}\",\"SecretBytes\":\"{Base64}\"}}";

        private readonly ClientOptions options = new ClientOptions { Name = "web", Secret = Secret, SecretBytes = Bytes };

        private static bool IsStandardBuild =>
            typeof(ClientOptions).Assembly.GetCustomAttribute<TargetFrameworkAttribute>()!.FrameworkName.Contains("Standard");

        [Fact]
        public void SystemTextJsonWritesNoSecret()
        {
            if (IsStandardBuild)
                Assert.Throws<NotSupportedException>(() => JsonSerializer.Serialize(options));
            else
                ExpectNoSecret(JsonSerializer.Serialize(options));
        }

        [Fact]
        public void NewtonsoftWritesNoSecret() => ExpectNoSecret(NewtonsoftJson.SerializeObject(options));

        [Fact]
        public void BothSerialisersReadTheSecret()
        {
            var first = JsonSerializer.Deserialize<ClientOptions>(Json);
            var second = NewtonsoftJson.DeserializeObject<ClientOptions>(Json);
            foreach (var read in new[] { first, second })
            {
                Assert.Equal(Secret, read!.Secret);
                Assert.Equal(Bytes, read.SecretBytes!);
            }
        }

        [Fact]
        public void ToStringShowsNoSecret() => Assert.DoesNotContain(Secret, options.ToString());

        private static void ExpectNoSecret(string json)
        {
            Assert.Contains("\"Name\":\"web\"", json);
            Assert.DoesNotContain(Secret, json);
            Assert.DoesNotContain(Base64, json);
        }
    }
}
