package io.github.ticketingproject.adapter;

import java.util.Arrays;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;

/** Provides typed access to a harness request's fields, and formats response values. */
public final class Fields {
    private final Map<String, String> values = new LinkedHashMap<>();

    Fields(List<String> words) {
        for (String word : words) {
            int end = word.indexOf('=');
            values.put(word.substring(0, end), word.substring(end + 1));
        }
    }

    void allowOnly(Set<String> names) {
        for (String name : values.keySet()) {
            if (!names.contains(name)) {
                throw new IllegalArgumentException("the verb takes no field " + name);
            }
        }
    }

    void set(String name, String value) {
        values.put(name, value);
    }

    public boolean has(String name) {
        return values.containsKey(name);
    }

    public String word(String name, String fallback) {
        return values.getOrDefault(name, fallback);
    }

    public boolean flag(String name) {
        return word(name, "0").equals("1");
    }

    /**
     * Parses a number from -2^63 to 2^64-1. Values of 2^63 and above wrap around to negative
     * numbers.
     */
    public long number(String name) {
        String text = values.get(name);
        return text.startsWith("-") ? Long.parseLong(text) : Long.parseUnsignedLong(text);
    }

    public long number(String name, long fallback) {
        return has(name) ? number(name) : fallback;
    }

    public byte[] bytes(String name) {
        return bytesOf(values.get(name));
    }

    public List<byte[]> list(String name) {
        String text = values.get(name);
        return text.isEmpty()
                ? List.of()
                : Arrays.stream(text.split(",")).map(Fields::bytesOf).toList();
    }

    private static byte[] bytesOf(String item) {
        if (item.startsWith("r:")) {
            byte[] run = new byte[Integer.parseInt(item.substring(5))];
            Arrays.fill(run, (byte) Integer.parseInt(item.substring(2, 4), 16));
            return run;
        }
        if (!item.startsWith("x:")) {
            throw new IllegalArgumentException(item + " is not bytes");
        }
        return HexFormat.of().parseHex(item.substring(2));
    }

    /** Formats a field value for a response to the harness. */
    static String show(Object value) {
        return switch (value) {
            case byte[] bytes -> "x:" + HexFormat.of().formatHex(bytes);
            case List<?> items -> items.stream().map(Fields::show).collect(Collectors.joining(","));
            case Long number -> Long.toUnsignedString(number);
            default -> value.toString();
        };
    }
}
