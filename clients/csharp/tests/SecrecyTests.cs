using System;
using System.Linq;
using System.Text;
using System.Text.Json;
using Xunit;
using NewtonsoftJson = Newtonsoft.Json.JsonConvert;

namespace Ticketing.Tests
{
    /// <summary>Tests that the options' secret can be set and copied, but that serialisers and loggers can't write it.</summary>
    public class SecrecyTests
    {
        private const string Secret = "hunter2-hunter2";

        private static readonly byte[] Bytes = Encoding.ASCII.GetBytes(Secret);
        private static readonly string Base64 = Convert.ToBase64String(Bytes);
        private static readonly string Json = $"{{\"Secret\":\"{Secret}\",\"SecretBytes\":\"{Base64}\"}}";

        private readonly ClientOptions options = new ClientOptions { Name = "web", Secret = Secret, SecretBytes = Bytes };

        [Fact]
        public void SystemTextJsonWritesNoSecret() => ExpectNoSecret(JsonSerializer.Serialize(options));

        [Fact]
        public void NewtonsoftWritesNoSecret() => ExpectNoSecret(NewtonsoftJson.SerializeObject(options));

        [Fact]
        public void BothSerialisersReadTheSecret()
        {
            var first = JsonSerializer.Deserialize<ClientOptions>(Json);
            var second = NewtonsoftJson.DeserializeObject<ClientOptions>(Json);
            foreach (var read in new[] { first, second })
                ExpectBothSecrets(read!);
        }

        [Fact]
        public void NoPropertyReturnsTheSecret()
        {
            var values = typeof(ClientOptions).GetProperties().Select(property => property.GetValue(options));
            var shown = string.Join(" ", values.Select(value => value is byte[] bytes ? Encoding.ASCII.GetString(bytes) : value));
            Assert.Contains("web", shown);
            Assert.DoesNotContain(Secret, shown);
        }

        [Fact]
        public void ACopyOfTheOptionsKeepsTheSecret()
        {
            var copy = CopyOfCollectableOptions();
            GC.Collect();
            ExpectBothSecrets(copy);
        }

        [Fact]
        public void AProgramCanTellWhetherASecretIsSetOrHasChanged()
        {
            Assert.Null(new ClientOptions().Secret);
            Assert.Equal("", new ClientOptions { Secret = "" }.Secret);
            Assert.Empty(new ClientOptions { SecretBytes = Array.Empty<byte>() }.SecretBytes);
            Assert.False(string.IsNullOrEmpty(options.Secret));
            Assert.NotEqual(options.Secret, new ClientOptions { Secret = "another" }.Secret);
        }

        [Fact]
        public void EqualSecretsHaveEqualPlaceholders()
        {
            var reloaded = new ClientOptions { Secret = new string(Secret), SecretBytes = Bytes.ToArray() };
            Assert.Equal(options.Secret, reloaded.Secret);
            Assert.Equal(options.SecretBytes, reloaded.SecretBytes);
            ExpectBothSecrets(reloaded);
        }

        [Fact]
        public void TrimmingAPlaceholderIsRefusedIfItWouldChangeTheSecret()
        {
            options.Secret = options.Secret!.Trim();
            ExpectBothSecrets(options);
            foreach (var padded in new[] { Secret + "\n", Secret + " ", " " + Secret })
            {
                var wrong = new ClientOptions { Secret = padded };
                wrong.Secret = wrong.Secret!.Trim();
                Assert.Contains("placeholder", Assert.Throws<TicketingException>(() => new TicketingClient(null, wrong)).Message);
            }
        }

        [Fact]
        public void TheTextOfAPlaceholderIsRefused()
        {
            var text = new ClientOptions { Secret = new string(options.Secret) };
            var bytes = new ClientOptions { SecretBytes = options.SecretBytes!.ToArray() };
            foreach (var wrong in new[] { text, bytes })
                Assert.Contains("placeholder", Assert.Throws<TicketingException>(() => new TicketingClient(null, wrong)).Message);
        }

        [Fact]
        public void ToStringShowsNoSecret() => Assert.DoesNotContain(Secret, options.ToString());

        private static ClientOptions CopyOfCollectableOptions()
        {
            var first = new ClientOptions { Secret = new string(Secret), SecretBytes = Bytes.ToArray() };
            return new ClientOptions { Secret = first.Secret, SecretBytes = first.SecretBytes };
        }

        private static void ExpectBothSecrets(ClientOptions given)
        {
            foreach (var one in new[] { new ClientOptions { Secret = given.Secret }, new() { SecretBytes = given.SecretBytes } })
                Assert.Equal(Bytes, Driver.Configuration.Driver(null, one).Settings.Secret);
        }

        private static void ExpectNoSecret(string json)
        {
            Assert.Contains("\"Name\":\"web\"", json);
            Assert.DoesNotContain(Secret, json);
            Assert.DoesNotContain(Base64, json);
        }
    }
}
