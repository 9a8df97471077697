package io.github.ticketingproject.boot;

import java.util.List;
import java.util.stream.Stream;
import org.springframework.boot.context.properties.bind.DataObjectPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySource;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.IterableConfigurationPropertySource;
import org.springframework.core.env.Environment;
import org.springframework.core.env.PropertySource;
import org.springframework.core.env.SystemEnvironmentPropertySource;

/**
 * Refuses properties that nothing reads, because a misspelt prefix or URL locks other keys.
 *
 * <p>Boot's own {@code ignoreUnknownFields} skips system properties, and its report prints the
 * value, which may be the secret.
 */
final class UnknownProperties {
    private static final ConfigurationPropertyName ROOT = ConfigurationPropertyName.of("ticketing");

    private static final List<String> KNOWN =
            Stream.of(TicketingProperties.class.getRecordComponents())
                    .map(component -> DataObjectPropertyName.toDashedForm(component.getName()))
                    .toList();

    private UnknownProperties() {}

    /** Skips environment variables, because servers, other clients and Kubernetes set some too. */
    static void refuse(Environment environment) {
        for (ConfigurationPropertySource source : ConfigurationPropertySources.get(environment)) {
            if (source instanceof IterableConfigurationPropertySource names
                    && source.getUnderlyingSource() instanceof PropertySource<?> origin
                    && !(origin instanceof SystemEnvironmentPropertySource)) {
                names.forEach(name -> check(name, origin));
            }
        }
    }

    private static void check(ConfigurationPropertyName name, PropertySource<?> origin) {
        if (ROOT.isAncestorOf(name) && KNOWN.stream().map(ROOT::append).noneMatch(name::equals)) {
            String text =
                    "%s is unknown (set in %s): the properties under ticketing are %s."
                            + " Give your application's own properties another prefix";
            throw new IllegalArgumentException(
                    text.formatted(name, origin.getName(), String.join(", ", KNOWN)));
        }
    }
}
