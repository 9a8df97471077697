package io.github.ticketingproject;

/** Recognises that the program has run out of memory or threads, which may be temporary. */
final class Shortage {
    private static final int SPARE_BYTES = 256 * 1024;
    private static final int CAUSES_MAX = 10;

    private Shortage() {}

    /** A linkage error doesn't count, whatever its cause, because the class stays unusable. */
    static boolean caused(Throwable error) {
        Throwable cause = error;
        for (int i = 0; i < CAUSES_MAX && cause != null && !(cause instanceof LinkageError); i++) {
            if (cause instanceof OutOfMemoryError) {
                return true;
            }
            cause = cause.getCause();
        }
        return false;
    }

    /**
     * Throws {@link OutOfMemoryError} while the heap is nearly full. Recovery uses some classes for
     * the first time, and a class whose initialisation fails can never be used again.
     */
    static byte[] requireSpareMemory() {
        return new byte[SPARE_BYTES];
    }
}
