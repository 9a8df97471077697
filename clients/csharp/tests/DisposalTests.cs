using System;
using System.Collections.Concurrent;
using System.Collections.Generic;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Testing;
using Xunit;
using static Ticketing.Tests.TestServer;

namespace Ticketing.Tests
{
    /// <summary>Tests how a block ends after its ticket was lost.</summary>
    public sealed class DisposalTests : IDisposable
    {
        private readonly FakeServer fake = new FakeServer();

        public void Dispose() => fake.Client.Dispose();

        // REQ-SCOPE-REPORT
        [Theory]
        [InlineData(true, true)]
        [InlineData(true, false)]
        [InlineData(false, true)]
        [InlineData(false, false)]
        public async Task DisposalThrowsOnceAfterALoss(bool isFake, bool isBlocking)
        {
            await using var client = isFake ? fake.Client : await Shared.ConnectAsync();
            var ticket = await client.AcquireAsync("disposed");
            await LoseAsync(ticket, isFake);
            var lost = isBlocking ? Assert.Throws<TicketingException>(ticket.Dispose)
                                  : await Assert.ThrowsAsync<TicketingException>(() => ticket.DisposeAsync().AsTask());
            Assert.Equal(ErrorKind.Lost, lost.Kind);
            ticket.Dispose();
            await ticket.DisposeAsync();
            Assert.Equal(ErrorKind.Lost, (await Assert.ThrowsAsync<TicketingException>(() => ticket.ReleaseAsync())).Kind);
        }

        [Fact]
        public async Task DisposalThrowsIfOnlyTheReleaseFindsTheLoss()
        {
            var ticket = await fake.Client.AcquireAsync("k");
            var disposal = AnswerLater(ticket, () => ticket.DisposeAsync().AsTask());
            var lost = await Assert.ThrowsAsync<TicketingException>(() => disposal);
            Assert.Equal(LostReason.NotHeld, lost.LostReason);
        }

        [Fact]
        public async Task ALossThatLostReasonHasShownIsNotThrown()
        {
            await using var ticket = await fake.Client.AcquireAsync("k");
            fake.Lose(ticket);
            Assert.Equal(LostReason.Operator, ticket.LostReason);
        }

        [Fact]
        public async Task ALossThatAReleaseHasThrownIsNotThrownAgain()
        {
            await using var ticket = await fake.Client.AcquireAsync("k");
            fake.Lose(ticket);
            await Assert.ThrowsAsync<TicketingException>(() => ticket.ReleaseAsync());
        }

        [Fact]
        public async Task ALookBeforeTheLossDoesNotHideIt()
        {
            var ticket = await fake.Client.AcquireAsync("k");
            Assert.Null(ticket.LostReason);
            fake.Lose(ticket);
            Assert.Equal(ErrorKind.Lost, Assert.Throws<TicketingException>(ticket.Dispose).Kind);
        }

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task ALossThatHasCancelledTheProgramsTokenIsNotThrown(bool isBlocking)
        {
            var ticket = await fake.Client.AcquireAsync("k");
            var work = Task.Delay(Patience, ticket.Lost);
            fake.Lose(ticket);
            await Assert.ThrowsAnyAsync<OperationCanceledException>(() => work);
            if (isBlocking)
                ticket.Dispose();
            else
                await ticket.DisposeAsync();
            Assert.Equal(ErrorKind.Lost, (await Assert.ThrowsAsync<TicketingException>(() => ticket.ReleaseAsync())).Kind);
        }

        [Fact]
        public async Task ATokenThatWasNeverCancelledDoesNotHideTheLoss()
        {
            var ticket = await fake.Client.AcquireAsync("k");
            Assert.False(ticket.Lost.IsCancellationRequested);
            var disposal = AnswerLater(ticket, () => ticket.DisposeAsync().AsTask());
            Assert.Equal(ErrorKind.Lost, (await Assert.ThrowsAsync<TicketingException>(() => disposal)).Kind);
        }

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task ALoggerThatReadsEveryPropertyDoesNotCountAsTheProgram(bool usesToken)
        {
            var ticket = await fake.Client.AcquireAsync("k");
            var token = usesToken ? ticket.Lost : default;
            foreach (var property in typeof(Ticket).GetProperties())
                property.GetValue(ticket);
            fake.Lose(ticket);
            Assert.Equal(usesToken, token.IsCancellationRequested);
            if (usesToken)
                ticket.Dispose();
            else
                Assert.Equal(ErrorKind.Lost, Assert.Throws<TicketingException>(ticket.Dispose).Kind);
        }

        // REQ-SCOPE-REPORT
        [Fact]
        public async Task WithTicketThrowsEvenIfTheBodyHasSeenTheToken()
        {
            var lost = await Assert.ThrowsAsync<TicketingException>(() => fake.Client.WithTicketAsync("k", (ticket, token) =>
            {
                fake.Lose(ticket);
                Assert.True(ticket.Lost.IsCancellationRequested);
                return Task.CompletedTask;
            }));
            Assert.Equal(ErrorKind.Lost, lost.Kind);
        }

        [Fact]
        public async Task ACloseThatKeepsTheKeyIsNotThrown()
        {
            var client = await Shared.ConnectAsync(releaseOnClose: false);
            await using var ticket = await client.AcquireAsync("close/kept", new AcquireOptions { Lease = Patience });
            await client.DisposeAsync();
            await using var other = await Shared.ConnectAsync();
            Assert.Null(await other.TryAcquireAsync("close/kept"));
        }

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task ACloseIsThrownOnceTheKeyIsFree(bool releaseOnClose)
        {
            var client = await Shared.ConnectAsync(releaseOnClose: releaseOnClose);
            var lease = releaseOnClose ? Patience : 10 * Unit;
            var ticket = await client.AcquireAsync("close/freed", new AcquireOptions { Lease = lease });
            await client.DisposeAsync();
            await using var other = await Shared.ConnectAsync();
            await using var next = await other.AcquireAsync("close/freed", new AcquireOptions { WaitTimeout = Patience });
            Assert.Equal(ErrorKind.Lost, Assert.Throws<TicketingException>(ticket.Dispose).Kind);
        }

        [Fact]
        public async Task ACancelledReleaseDoesNotHideTheLoss()
        {
            var ticket = await fake.Client.AcquireAsync("k");
            var release = AnswerLater(ticket, () => ticket.ReleaseAsync(new CancellationToken(canceled: true)));
            await Assert.ThrowsAnyAsync<OperationCanceledException>(() => release);
            Assert.Equal(ErrorKind.Lost, Assert.Throws<TicketingException>(ticket.Dispose).Kind);
        }

        [Fact]
        public async Task ATicketThatWasHandedOverIsDisposedOfQuietly()
        {
            string reference;
            await using (var ticket = await fake.Client.AcquireAsync("k"))
                reference = ticket.HandOver();
            await using var adopted = await fake.Client.AdoptAsync(reference);
            Assert.Null(adopted.LostReason);
        }

        // REQ-SCOPE-NOMASK
        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task WithTicketKeepsTheBodysException(bool isFake)
        {
            var lines = new ConcurrentQueue<string>();
            var options = new ClientOptions { Log = (level, text) => lines.Enqueue(text) };
            await using var client = isFake ? fake.Client : await Shared.ConnectAsync(options);
            await Assert.ThrowsAsync<KeyNotFoundException>(() => client.WithTicketAsync("disposed", async (ticket, token) =>
            {
                await LoseAsync(ticket, isFake);
                throw new KeyNotFoundException();
            }));
            if (!isFake)
                Assert.Matches("at the end of its block: .* is lost", string.Join("\n", lines));
        }

        private async Task LoseAsync(Ticket ticket, bool isFake)
        {
            if (isFake)
            {
                fake.Lose(ticket);
                return;
            }
            await using var other = await Shared.ConnectAsync();
            await (await other.AdoptAsync($"{ticket.Token}:{ticket.Key}")).ReleaseAsync();
        }

        /// <summary>Starts a release, and only then lets the fake answer that it doesn't have the ticket.</summary>
        private Task AnswerLater(Ticket ticket, Func<Task> release)
        {
            var driver = fake.Client.Driver;
            var answer = driver.FakeServer;
            driver.FakeServer = null;
            var task = release();
            fake.Lose(ticket); // The client ignores the notice, because the release is under way.
            driver.FakeServer = answer;
            driver.Do((core, nowNs) => { });
            return task;
        }
    }
}
