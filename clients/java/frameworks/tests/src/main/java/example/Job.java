package example;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;

/** The job of the two-instance tests, which records its start and its end in JOB_LOG. */
final class Job {
    private Job() {}

    static void run(long token) {
        record("start", token);
        try {
            Thread.sleep(100);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        record("end", token);
    }

    private static void record(String word, long token) {
        String line =
                word + " " + ProcessHandle.current().pid() + " " + Long.toUnsignedString(token);
        try {
            Path log = Path.of(System.getenv("JOB_LOG"));
            Files.writeString(log, line + "\n", StandardOpenOption.APPEND);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
