package io.github.ticketingproject;

import static io.github.ticketingproject.TestServer.eventually;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.ticketingproject.testing.FakeClient;
import io.github.ticketingproject.testing.FakeTicket;
import java.lang.reflect.Proxy;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import reactor.core.Disposable;
import reactor.core.publisher.Mono;

/** Runs the method for Reactor in the client's README. */
class SpringReactorTest {
    private static final Duration PATIENCE = Duration.ofSeconds(TestServer.PATIENCE_S);

    static <T> Mono<T> withTicket(
            TicketingClient client, String key, Function<Ticket, Mono<T>> work) {
        return Mono.using(
                () -> client.acquireAsync(key),
                granted ->
                        Mono.usingWhen(
                                Mono.fromFuture(granted),
                                work,
                                ticket -> Mono.fromFuture(ticket.releaseAsync())),
                granted -> {
                    granted.cancel(false);
                    granted.thenAccept(Ticket::releaseAsync);
                });
    }

    @Test
    void theReadmeShowsThisMethod() throws Exception {
        String section = Files.readString(Path.of("../../README.md")).split("## Reactor")[1];
        assertThat(Path.of("src/test/java/io/github/ticketingproject/SpringReactorTest.java"))
                .content()
                .contains(section.split("```(java)?\\n")[1].indent(4));
    }

    /** Returns a client whose grant arrives just before the request is cancelled. */
    private static TicketingClient grantingLate(Ticket ticket) {
        var granted =
                new CompletableFuture<Ticket>() {
                    @Override
                    public boolean cancel(boolean mayInterrupt) {
                        complete(ticket);
                        return super.cancel(mayInterrupt);
                    }
                };
        Class<?>[] types = {TicketingClient.class};
        return (TicketingClient)
                Proxy.newProxyInstance(types[0].getClassLoader(), types, (_, _, _) -> granted);
    }

    @Test
    void aLateTicketIsReleased() {
        FakeTicket late = new FakeTicket(1, "k");
        withTicket(grantingLate(late), "k", _ -> Mono.never()).subscribe().dispose();
        assertThat(late.isHeld()).isFalse();
    }

    @Test
    void usingWhenAloneLeaksALateTicket() {
        FakeTicket late = new FakeTicket(1, "k");
        Mono.usingWhen(
                        Mono.fromFuture(grantingLate(late).acquireAsync("k")),
                        _ -> Mono.never(),
                        ticket -> Mono.fromFuture(ticket.releaseAsync()))
                .subscribe()
                .dispose();
        assertThat(late.isHeld()).isTrue();
    }

    @Test
    void theKeyIsReleasedHoweverThePublisherEnds() throws Exception {
        try (TestServer server = new TestServer();
                TicketingClient client = server.client().lease(Duration.ofHours(1)).build()) {
            var working = new CompletableFuture<Ticket>();
            Disposable holder =
                    withTicket(
                                    client,
                                    "k",
                                    ticket -> Mono.never().doFirst(() -> working.complete(ticket)))
                            .subscribe();
            eventually("the work has begun", working::isDone);
            Disposable waiter = withTicket(client, "k", Mono::just).subscribe();
            server.expectWaiters(1);
            waiter.dispose();
            server.expectWaiters(0);
            holder.dispose();
            server.expectEmpty();

            assertThat(withTicket(client, "k", _ -> Mono.just(7)).block(PATIENCE)).isEqualTo(7);
            assertThat(withTicket(client, "k", _ -> Mono.empty()).block(PATIENCE)).isNull();
            var failing = withTicket(client, "k", _ -> Mono.error(new ArithmeticException()));
            assertThatThrownBy(() -> failing.block(PATIENCE))
                    .isInstanceOf(ArithmeticException.class);
            server.expectEmpty();
        }
    }

    @Test
    void aLossIsAnError() {
        FakeClient fake = new FakeClient();
        Runnable lose = () -> fake.tickets().getFirst().lose(LostReason.OPERATOR);
        var result = withTicket(fake, "k", _ -> Mono.just(7).doFirst(lose));
        assertThatThrownBy(() -> result.block(PATIENCE))
                .cause()
                .hasFieldOrPropertyWithValue("kind", TicketingException.Kind.LOST);
    }
}
