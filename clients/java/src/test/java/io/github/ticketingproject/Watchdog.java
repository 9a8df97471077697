package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;

import java.lang.reflect.Method;
import java.time.Duration;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.InvocationInterceptor;
import org.junit.jupiter.api.extension.ReflectiveInvocationContext;

/** Fails a test that hangs. Unlike JUnit's own timeout, the limit follows TEST_TIME_SCALE. */
@SuppressWarnings("exports") // The tests are compiled into the client's module.
public final class Watchdog implements InvocationInterceptor {
    /** JUnit creates the extension as a service. */
    public Watchdog() {}

    @Override
    public void interceptTestMethod(
            Invocation<Void> test,
            ReflectiveInvocationContext<Method> call,
            ExtensionContext context) {
        int factor = context.getTags().contains("slow") ? 10 : 5;
        assertTimeoutPreemptively(
                Duration.ofSeconds(factor * TestServer.PATIENCE_S), test::proceed);
    }

    @Override
    public void interceptTestTemplateMethod(
            Invocation<Void> test,
            ReflectiveInvocationContext<Method> call,
            ExtensionContext context) {
        interceptTestMethod(test, call, context);
    }
}
