package io.github.ticketingproject;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.ticketingproject.wire.ConstantsGen;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/** Reads a secret file in the server's format, which spec/secret-files.txt defines. */
final class SecretFile {
    private static final String EXACT = ":exact";
    private static final String EXACT_HINT =
            ". To use a secret exactly as it is written, write `NAME:exact SECRET`";
    private static final int LONG_BYTES = 16;
    private static final Pattern SKIPPED = Pattern.compile("(?s)[ \\t]*+(#*+|#[^ \\t]*+[ \\t].*)");
    private static final Pattern NAME = Pattern.compile("[A-Za-z0-9._-]{1,32}");
    private static final Pattern INVISIBLE =
            Pattern.compile(
                    "[\\x01-\\x1f\\x7f-\\xa0\\xad\\x{1680}\\x{2000}-\\x{200f}\\x{2028}-\\x{202f}"
                            + "\\x{205f}-\\x{206f}\\x{3000}\\x{feff}]");
    private static final Pattern COMMENT = Pattern.compile(" #| // | ; ");
    private static final Pattern ASSIGNMENT =
            Pattern.compile("export |[^ ]* = |[^=]*(?i:secret|token)=|TICKETING_[^ =]*=");
    private static final Pattern QUOTED = Pattern.compile("(?s)([\"'`]).*\\1");
    private static final Pattern CURLY_QUOTE = Pattern.compile("[\\x{2018}-\\x{201f}]");

    private final SettingFile file;
    private final Set<String> names = new HashSet<>();

    private SecretFile(SettingFile file) {
        this.file = file;
    }

    /**
     * Returns a supplier of the file's first secret, which reads the file again each time and falls
     * back on the last good secret. Throws if the file is unusable now.
     */
    static Supplier<byte[]> follow(Path path, Log log) {
        SettingFile file = new SettingFile("secret file", path, ConstantsGen.SECRET_FILE_BYTES_MAX);
        FileWarning warning = new FileWarning("secret", log);
        AtomicReference<byte[]> lastGood = new AtomicReference<>(read(file));
        return () -> {
            try {
                lastGood.set(read(file));
                warning.after(null);
            } catch (TicketingException e) {
                warning.after(e);
            }
            return lastGood.get();
        };
    }

    /** Returns the file's first secret. Errors show nothing of the file's content. */
    private static byte[] read(SettingFile file) {
        SecretFile reader = new SecretFile(file);
        Map<Integer, String> entries = reader.entries(file.read());
        String first = null;
        for (Map.Entry<Integer, String> entry : entries.entrySet()) {
            String secret = reader.secret(entry.getKey(), entry.getValue(), entries.size() == 1);
            first = first == null ? secret : first;
        }
        if (first == null) {
            throw file.unusable("it contains no secret", null);
        }
        return first.getBytes(UTF_8);
    }

    /** Returns the lines that are neither blank nor comments, by their numbers. */
    private Map<Integer, String> entries(byte[] content) {
        Map<Integer, String> entries = new LinkedHashMap<>();
        int number = 0;
        for (String line : decode(content).split("\r\n|\n|\r", -1)) {
            number++;
            if (line.contains("\0")) {
                throw refused(number, "it contains NUL; save the file as UTF-8");
            }
            if (!SKIPPED.matcher(line).matches()) {
                entries.put(number, line.replaceFirst("^ +", ""));
            }
        }
        return entries;
    }

    private String decode(byte[] content) {
        try {
            String text = UTF_8.newDecoder().decode(ByteBuffer.wrap(content)).toString();
            return text.startsWith("\uFEFF") ? text.substring(1) : text;
        } catch (CharacterCodingException e) {
            throw file.unusable("it is not valid UTF-8; save the file as UTF-8", e);
        }
    }

    private String secret(int number, String entry, boolean isAlone) {
        String[] words = entry.split(" ", 2);
        String name = words[0];
        String secret = words.length == 2 ? words[1] : "";
        boolean isExact = name.endsWith(EXACT);
        if (isExact) {
            name = name.substring(0, name.length() - EXACT.length());
        } else if (words.length == 1) {
            name = "default";
            secret = entry;
        }
        String ambiguity = isExact ? null : ambiguity(entry, secret, isAlone);
        if (ambiguity != null) {
            throw refused(number, ambiguity + EXACT_HINT);
        }
        if (!NAME.matcher(name).matches()) {
            throw refused(
                    number,
                    "the first word must be a name of 1 to 32 characters (A-Z a-z 0-9 . _ -)");
        }
        int bytes = secret.getBytes(UTF_8).length;
        if (bytes == 0 || bytes > ConstantsGen.SECRET_BYTES_MAX) {
            throw refused(
                    number, "a secret must have 1 to " + ConstantsGen.SECRET_BYTES_MAX + " bytes");
        }
        boolean mayBeNote = bytes < LONG_BYTES || secret.contains(" ");
        if (!isExact && mayBeNote && name.length() >= LONG_BYTES) {
            throw refused(number, "the first word could be a name or the secret" + EXACT_HINT);
        }
        if (!names.add(name)) {
            throw refused(number, "an earlier line has the same name, or has no name either");
        }
        return secret;
    }

    /** Returns why an entry could mean two secrets, or null if it can't. */
    private static String ambiguity(String entry, String secret, boolean isAlone) {
        if (entry.startsWith("#") && !isAlone) {
            return "it could be a comment or a secret; for a comment, put a space after the #";
        } else if (entry.contains("\t")) {
            return "it contains a tab; put one space between the name and the secret";
        } else if (INVISIBLE.matcher(entry).find()) {
            return "it contains an invisible character, such as a no-break space";
        } else if (entry.endsWith(" ") || secret.startsWith(" ")) {
            return "there is an extra space before or after the secret";
        } else if (COMMENT.matcher(entry).find()) {
            return "it seems to end with a comment; put the comment on a line of its own";
        } else if (ASSIGNMENT.matcher(entry).lookingAt()) {
            return "it looks like the assignment of a variable; write only the secret";
        } else if (QUOTED.matcher(entry).matches()
                || QUOTED.matcher(secret).matches()
                || CURLY_QUOTE.matcher(secret).lookingAt()) {
            return "the secret is in quotes";
        }
        return null;
    }

    private TicketingException refused(int number, String why) {
        return file.unusable("line " + number + ": " + why, null);
    }
}
