package io.github.ticketingproject.adapter;

import io.github.ticketingproject.TicketingException;
import java.nio.charset.StandardCharsets;
import java.util.LinkedHashMap;
import java.util.Locale;
import java.util.Map;

/** The adapter's response to a harness request: a status and a set of named fields. */
public record Answer(String status, Map<String, Object> fields) {
    public static Answer ok() {
        return new Answer("ok", new LinkedHashMap<>());
    }

    public static Answer error(String kind) {
        return new Answer("err", new LinkedHashMap<>()).with("kind", kind);
    }

    public static Answer error(TicketingException error) {
        return error(error.kind().name().toLowerCase(Locale.ROOT))
                .with("ended_by_server", error.endedByServer() ? 1 : 0)
                .withText(error.getMessage());
    }

    static Answer fail(String text) {
        return new Answer("fail", new LinkedHashMap<>()).withText(text);
    }

    static Answer unsupported() {
        return new Answer("unsupported", Map.of());
    }

    public Answer with(String name, Object value) {
        fields.put(name, value);
        return this;
    }

    private Answer withText(String text) {
        return with("text", text.getBytes(StandardCharsets.UTF_8));
    }

    String line(String number) {
        StringBuilder line = new StringBuilder(number).append(' ').append(status);
        fields.forEach((name, value) ->
                line.append(' ').append(name).append('=').append(Fields.show(value)));
        return line.append('\n').toString();
    }
}
