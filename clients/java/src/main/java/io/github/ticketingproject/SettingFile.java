package io.github.ticketingproject;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.Arguments;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.AccessDeniedException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A file that a setting names. Errors give the file's purpose, its path and the cause. */
final class SettingFile {
    private static final Pattern HOME =
            Pattern.compile("[/\\\\](~|\\$HOME|\\$\\{HOME})([/\\\\].*|$)");

    private final String purpose;
    private final Path path;
    private final int bytesMax;
    private boolean hasBeenRead;

    /** The content of a pipe or device, where a second read could block or find nothing. */
    private byte[] onlyContent;

    SettingFile(String purpose, Path path, int bytesMax) {
        this.purpose = purpose;
        this.path = path.toAbsolutePath();
        this.bytesMax = bytesMax;
    }

    /** Returns the current content. The first call must end before another thread makes one. */
    byte[] read() {
        if (onlyContent != null) {
            return onlyContent;
        }
        try {
            boolean isRegular =
                    Files.readAttributes(path, BasicFileAttributes.class).isRegularFile();
            if (hasBeenRead && !isRegular) {
                throw unusable("it is no longer a regular file", null);
            }
            byte[] content = content();
            hasBeenRead = true;
            onlyContent = isRegular ? null : content;
            return content;
        } catch (NoSuchFileException e) {
            throw unusable("it does not exist" + unexpandedHint(), e);
        } catch (AccessDeniedException e) {
            throw unusable("permission denied", e);
        } catch (IOException e) {
            throw unusable(e.getMessage(), e);
        }
    }

    /** Returns advice for a missing file, if its path has {@code ~} or {@code $HOME}. */
    private String unexpandedHint() {
        Matcher found = HOME.matcher(path.toString());
        if (!found.find()) {
            return "";
        }
        String home = new Environment(System::getenv).text("HOME", "/home/USER");
        String advice = ", so write the full path, such as " + home + found.group(2);
        return "; nothing expanded " + found.group(1) + advice;
    }

    private byte[] content() throws IOException {
        try (InputStream input = Files.newInputStream(path)) {
            byte[] content = input.readNBytes(bytesMax + 1);
            if (content.length > bytesMax) {
                throw unusable("it is larger than " + (bytesMax >> 20) + " MiB", null);
            }
            return content;
        }
    }

    boolean hasPathOf(SettingFile other) {
        return path.equals(other.path);
    }

    TicketingException unusable(String why, Throwable cause) {
        String text = "the " + purpose + " " + path + " can't be used: " + why;
        return new TicketingException(Kind.INVALID_ARGUMENT, Arguments.visible(text), null, cause);
    }
}
