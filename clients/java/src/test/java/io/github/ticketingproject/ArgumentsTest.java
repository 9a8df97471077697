package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.Arguments;
import io.github.ticketingproject.core.Urls;
import java.nio.file.Path;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class ArgumentsTest {
    private static TicketingException invalid(Executable body) {
        return ClientTest.fails(Kind.INVALID_ARGUMENT, body);
    }

    @Test
    void messagesEscapeTheCharactersThatHideOrReorderText() {
        assertEquals(
                "\"注\\u202e\\u2028\\u000a\\udb40\\udc41\\\\\\\"😀\"",
                Arguments.shown("注\u202e\u2028\n\udb40\udc41\\\"😀"));
    }

    @Test
    void messagesEscapeTheControlCharactersOfAPath() {
        SettingFile file = new SettingFile("secret file", Path.of("/missing/~/a\033b"), 1);
        String message = invalid(file::read).getMessage();
        assertTrue(message.contains("a\\u001bb can't be used"), message);
        assertFalse(message.contains("\033"), message);
    }

    @Test
    void keysAreValidatedAndComparedAsBytes() {
        assertEquals("ключ", Key.of("ключ").toString());
        assertTrue(Key.of("a").compareTo(Key.of(new byte[] {(byte) 0x80})) < 0);
        invalid(() -> Key.of(""));
        invalid(() -> Key.of("\ud83d"));
        invalid(() -> Key.of("é".repeat(65)));
        invalid(() -> TicketingClient.builder().keyPrefix("p".repeat(128)));
    }

    /**
     * REQ-ARGS-ROUND: durations are rounded up to whole milliseconds, and out-of-range durations
     * are rejected.
     */
    @Test
    void durationsAreRoundedUp() {
        assertEquals(2, Arguments.wholeMs("it", Duration.ofNanos(1_000_001)));
        assertEquals(1, Arguments.wholeMs("it", Duration.ofMillis(1)));
        assertEquals(0, Arguments.wholeMs("it", Duration.ZERO));
        invalid(() -> new AcquireOptions().withLease(Duration.ZERO));
        invalid(() -> new AcquireOptions().withWaitTimeout(Duration.ofNanos(-1)));
        invalid(() -> new AcquireOptions().withLease(Duration.ofSeconds(Long.MAX_VALUE)));
    }

    @Test
    void theUsualWaysToSayNoLimitAreAccepted() {
        for (Duration forever :
                List.of(
                        ChronoUnit.FOREVER.getDuration(),
                        Duration.ofMillis(Long.MAX_VALUE),
                        Duration.ofNanos(Long.MAX_VALUE))) {
            AcquireOptions options = new AcquireOptions().withWaitTimeout(forever);
            assertEquals(new AcquireOptions().withoutWaitTimeout().terms(), options.terms());
            TicketingClient.builder().connectFor(forever).replyTimeout(forever);
        }
        invalid(() -> new AcquireOptions().withWaitTimeout(Duration.ofDays(50)));
    }

    @Test
    void aUrlIsParsedIntoItsEndpoints() {
        assertEquals(
                "[a:5225, b:1, [::1]:5225]",
                Urls.parse("ticketing://a,b:1,[::1],a/").endpoints().toString());
        assertTrue(Urls.parse("TICKETINGS://a").tls());
        assertEquals(
                "[unix:/run/a b]",
                Urls.parse("ticketing+unix:///run/a%20b").endpoints().toString());
    }

    /**
     * REQ-ERROR-PASSWORD: an invalid URL is rejected, and the error message never reveals a
     * password contained in the URL.
     */
    @ParameterizedTest
    @ValueSource(
            strings = {
                "",
                "nonsense",
                "redis://:sesame@host",
                "ticketing://user:sesame@host",
                "ticketing://host/sesame",
                "ticketing://host?sesame",
                "ticketing://host:0",
                "ticketing://[sesame]",
                "ticketing+unix://sesame",
                "ticketing://host:sesame",
                "ticketing+unix:///%zz"
            })
    void anInvalidUrlIsRejectedWithoutShowingItsPassword(String url) {
        String text = invalid(() -> TicketingClient.builder().url(url).build()).getMessage();
        assertFalse(text.contains("sesame"), text);
    }

    @Test
    void invalidOptionsAreRejected() {
        ClientBuilder builder = TicketingClient.builder().url("ticketing://127.0.0.1:1");
        invalid(() -> builder.secret("a\n"));
        invalid(() -> builder.fingerprint(new byte[31]));
        invalid(() -> builder.label("a\tb"));
        invalid(() -> builder.replyTimeout(Duration.ZERO));
        builder.tlsAuthority(Path.of("missing.pem"));
        invalid(builder::build);
        invalid(builder.url("ticketings://127.0.0.1:1")::build);
    }
}
