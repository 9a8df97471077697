#include "driver.h"

#include "options.h"
#include "secrets.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#ifdef __APPLE__
#include <sys/random.h>
#endif

void tk_generate_identity(struct tk_settings *settings)
{
    if (getentropy(&settings->client_id, sizeof settings->client_id) != 0 ||
        getentropy(settings->seed, sizeof settings->seed) != 0) {
        fputs("ticketing: the system can't provide random numbers\n", stderr);
        abort(); /* Two clients with one id would take each other's locks. */
    }
    settings->has_random_id = true;
}

void tk_name_by_process(struct tk_settings *settings)
{
    char host[200] = "", name[240];
    if (gethostname(host, sizeof host - 1) != 0)
        snprintf(host, sizeof host, "unknown");
    snprintf(name, sizeof name, "%s:%ld", host, (long)getpid());
    tk_make_label(name, settings->label);
}

/* Returns a copy of a variable without the white space around it, or nullptr if nothing is left. */
static char *variable(const char *name)
{
    const char *value = getenv(name);
    size_t size = value ? strlen(value) : 0;
    tk_trim(&value, &size);
    return size ? memcpy(tk_allocate(size + 1), value, size) : nullptr;
}

static char *given_or_variable(const char *given, const char *name)
{
    return given ? tk_copy_text(given) : variable(name);
}

static ticketing_status set_secret(ticketing_client *client, const char *given, ticketing_error *error)
{
    struct tk_settings *settings = &client->settings;
    const char *secret = given ? given : getenv("TICKETING_SECRET");
    char *named = variable("TICKETING_SECRET_FILE");
    const char *path = given || (secret && *secret) ? nullptr : named;
    const char *source = given   ? "the option secret, not from TICKETING_SECRET or a file"
                         : path  ? "TICKETING_SECRET_FILE "
                         : named ? "TICKETING_SECRET, which overrides TICKETING_SECRET_FILE"
                                 : "TICKETING_SECRET";
    snprintf(settings->secret_source, sizeof settings->secret_source, "%s%s", source, path ? path : "");
    client->secret_file = tk_file_at(path);
    settings->secret = path ? tk_read_secret_file(path, error) : tk_copy_text(secret ? secret : "");
    free(named);
    return settings->secret ? tk_check_secret(settings->secret, error) : error->status;
}

static ticketing_status set_label(ticketing_client *client, const ticketing_options *options, ticketing_error *error)
{
    if (options->label)
        return tk_check_label(options->label, client->settings.label, error);
    char *name = given_or_variable(options->name, "TICKETING_NAME");
    if (name && *name) {
        tk_make_label(name, client->settings.label);
    } else {
        client->is_named_by_process = true;
        tk_name_by_process(&client->settings);
    }
    free(name);
    return TICKETING_OK;
}

static ticketing_status set_identity(ticketing_client *client, const ticketing_options *options, ticketing_error *error)
{
    struct tk_settings *settings = &client->settings;
    tk_generate_identity(settings);
    if (options->client_id) {
        settings->client_id = *options->client_id;
        settings->has_random_id = false;
    }
    if (options->seed)
        memcpy(settings->seed, options->seed, sizeof settings->seed);
    if (options->fingerprint) {
        settings->has_fingerprint = true;
        memcpy(settings->fingerprint, options->fingerprint, sizeof settings->fingerprint);
    }
    if (set_secret(client, options->secret, error) != TICKETING_OK)
        return error->status;
    return set_label(client, options, error);
}

/* No limit becomes more than a century, which can still be added to a time. */
static int64_t timeout_ns(uint32_t ms) { return ms == TICKETING_WAIT_MS_FOREVER ? TK_NEVER / 2 : ms * TK_NS_PER_MS; }

static ticketing_status set_times(struct tk_settings *settings, const ticketing_options *options,
                                  ticketing_error *error)
{
    uint32_t connect_for_ms, reply_timeout_ms;
    if (tk_check_acquire_options(&options->acquire, &settings->defaults, error) != TICKETING_OK ||
        tk_check_timeout("connect_for_ms", options->connect_for_ms, &connect_for_ms, error) != TICKETING_OK ||
        tk_check_timeout("reply_timeout_ms", options->reply_timeout_ms, &reply_timeout_ms, error) != TICKETING_OK)
        return error->status;
    if (reply_timeout_ms == 0) {
        *error = tk_error(TICKETING_INVALID_ARGUMENT, "reply_timeout_ms must be greater than 0");
        return error->status;
    }
    settings->connect_for_ns = timeout_ns(connect_for_ms);
    settings->reply_timeout_ns = timeout_ns(reply_timeout_ms);
    return TICKETING_OK;
}

static ticketing_status set_tls(ticketing_client *client, const ticketing_options *given, ticketing_error *error)
{
    char *ca = given_or_variable(given->tls_ca, "TICKETING_CA_FILE");
    char *cert = given_or_variable(given->tls_cert, "TICKETING_CLIENT_CERT_FILE");
    char *key = given_or_variable(given->tls_key, "TICKETING_CLIENT_KEY_FILE");
    const ticketing_options options = {
        .tls_ca = ca, .tls_cert = cert, .tls_key = key, .tls_server_name = given->tls_server_name};
    ticketing_status status = TICKETING_INVALID_ARGUMENT;
    if (given->tls_key && !cert)
        *error = tk_error(status, "tls_key needs a certificate: set tls_cert or TICKETING_CLIENT_CERT_FILE");
    else if (key && !cert)
        *error = tk_error(status, "TICKETING_CLIENT_KEY_FILE needs a certificate: set TICKETING_CLIENT_CERT_FILE");
    else
        status = tk_tls_context_new(&options, &client->transport.tls, error);
    free(ca);
    free(cert);
    free(key);
    return status;
}

static ticketing_status set_target(struct tk_settings *settings, const char *given, ticketing_error *error)
{
    char *url = given_or_variable(given, "TICKETING_URL");
    settings->uses_default_url = url == nullptr;
    ticketing_status status = tk_parse_url(url ? url : "ticketing://127.0.0.1", &settings->target, error);
    free(url);
    return status;
}

static ticketing_status set_transport(ticketing_client *client, const ticketing_options *options,
                                      ticketing_error *error)
{
    client->transport.uses_tls = client->settings.target.tls;
    if (client->transport.uses_tls)
        return set_tls(client, options, error);
    if (options->tls_ca || options->tls_cert || options->tls_key || options->tls_server_name) {
        *error = tk_error(TICKETING_INVALID_ARGUMENT, "TLS options were given, but the URL is not ticketings://");
        return error->status;
    }
    return TICKETING_OK;
}

static struct tk_quoted quote(const char *text)
{
    ticketing_key key = {text, strlen(text)};
    return tk_quote(&(struct tk_keys){.count = 1, .shown = &key});
}

static ticketing_status set_prefix(struct tk_settings *settings, const char *given, ticketing_error *error)
{
    const char *wanted = getenv("TICKETING_KEY_PREFIX");
    if (given == nullptr && wanted && *wanted) {
        *error = tk_error(TICKETING_INVALID_ARGUMENT,
                          "TICKETING_KEY_PREFIX is %s, but the client doesn't read that variable; pass its value as"
                          " key_prefix, or an empty key_prefix to use none",
                          quote(wanted).text);
        return error->status;
    }
    settings->key_prefix = tk_copy_text(given ? given : "");
    if (strlen(settings->key_prefix) >= TICKETING_KEY_BYTES_MAX) {
        *error = tk_error(TICKETING_INVALID_ARGUMENT, "the key prefix has %zu bytes: the limit is %d",
                          strlen(settings->key_prefix), TICKETING_KEY_BYTES_MAX - 1);
        return error->status;
    }
    return TICKETING_OK;
}

ticketing_status tk_apply_options(ticketing_client *client, const char *url, const ticketing_options *given,
                                  ticketing_error *error)
{
    static const ticketing_options defaults = TICKETING_OPTIONS;
    const ticketing_options *options = given ? given : &defaults;
    struct tk_settings *settings = &client->settings;
    if (options->size != sizeof *options) {
        *error = tk_error(TICKETING_INVALID_ARGUMENT,
                          "the options have size %zu, not %zu: initialise them with"
                          " TICKETING_OPTIONS",
                          options->size, sizeof *options);
        return error->status;
    }
    if (set_prefix(settings, options->key_prefix, error) != TICKETING_OK)
        return error->status;
    settings->release_on_close = options->release_on_close;
    settings->observed = (client->on_event = options->on_event) != nullptr;
    settings->logged = (client->on_log = options->on_log) != nullptr;
    client->hook_data = options->data;
    if (set_target(settings, url, error) != TICKETING_OK || set_identity(client, options, error) != TICKETING_OK ||
        set_times(settings, options, error) != TICKETING_OK)
        return error->status;
    return set_transport(client, options, error);
}

static void warn_of_prefix_variable(ticketing_client *client)
{
    const char *wanted = getenv("TICKETING_KEY_PREFIX"), *prefix = client->settings.key_prefix;
    if (wanted == nullptr || *wanted == '\0' || *prefix == '\0' || strcmp(wanted, prefix) == 0)
        return;
    char text[1000];
    snprintf(text, sizeof text,
             "TICKETING_KEY_PREFIX is %s, but this client's key prefix is %s; the client doesn't read that variable,"
             " so pass its value as key_prefix",
             quote(wanted).text, quote(prefix).text);
    tk_warn_always(client->core, text);
}

void tk_warn_of_options(ticketing_client *client, const ticketing_options *given)
{
    char *name = given && given->label ? nullptr : given_or_variable(given ? given->name : nullptr, "TICKETING_NAME");
    tk_lock(client);
    warn_of_prefix_variable(client);
    if (name)
        tk_warn_if_name_is_cut(client->core, name);
    tk_leave(client);
    free(name);
}

static bool reload_secret(ticketing_client *client, ticketing_error *error)
{
    const char *path = client->secret_file.path;
    if (tk_is_special_file(path)) {
        *error = tk_error(TICKETING_INVALID_ARGUMENT,
                          "TICKETING_SECRET_FILE '%s' can't be read: it is no longer a regular file", path);
        return false;
    }
    char *secret = tk_read_secret_file(path, error), *old = client->settings.secret;
    if (secret == nullptr)
        return false;
    client->settings.secret = secret;
    free(old);
    return true;
}

void tk_reload_files(ticketing_client *client)
{
    ticketing_error error;
    bool is_unusable = client->secret_file.is_regular && !reload_secret(client, &error);
    if (is_unusable && !client->is_secret_unusable)
        tk_log(client->core, TICKETING_LOG_WARNING, "%s; the client keeps the secret that it read last", error.text);
    client->is_secret_unusable = is_unusable;
    is_unusable = client->transport.uses_tls && !tk_tls_reload(client->transport.tls, &error);
    if (is_unusable && !client->is_tls_unusable)
        tk_log(client->core, TICKETING_LOG_WARNING, "%s; the client keeps the TLS files that it read last", error.text);
    client->is_tls_unusable = is_unusable;
}
