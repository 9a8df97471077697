#include "transport.h"

#ifdef TICKETING_WITH_OPENSSL

#include "pem.h"

#include <errno.h>
#include <openssl/err.h>
#include <stdio.h>

constexpr int CHUNK_BYTES = 4096;
constexpr int MEBIBYTE = 1 << 20;

struct pem {
    const char *what; /* what the file is for */
    const struct tk_file *file;
    BIO *text; /* OpenSSL wipes it when it is freed, since it may hold a private key. */
    bool is_indented;
};

static bool refuse(const struct pem *pem, const char *verb, const char *why, ticketing_error *error)
{
    *error =
        tk_error(TICKETING_INVALID_ARGUMENT, "the %s file '%s' can't be %s: %s", pem->what, pem->file->path, verb, why);
    return false;
}

/* Copies the file into `text`, and stops above the limit. Returns 0 or the system's error. */
static int read_start(const char *path, BIO *text)
{
    char chunk[CHUNK_BYTES];
    FILE *file = fopen(path, "rbe");
    if (file == nullptr)
        return errno;
    int number = 0;
    while (number == 0 && !feof(file) && BIO_ctrl_pending(text) <= TICKETING_TLS_FILE_BYTES_MAX) {
        int size = (int)fread(chunk, 1, sizeof chunk, file);
        if (ferror(file))
            number = errno;
        else if (size > 0 && BIO_write(text, chunk, size) != size)
            number = ENOMEM;
    }
    fclose(file);
    OPENSSL_cleanse(chunk, sizeof chunk);
    return number;
}

static bool has_indented_marker(const char *text)
{
    for (const char *line = text; *line; line += strcspn(line, "\n")) {
        line += strspn(line, "\n");
        size_t indent = strspn(line, " \t");
        if (indent > 0 && strncmp(line + indent, "-----", 5) == 0)
            return true;
    }
    return false;
}

/* Reads a file, so that OpenSSL skips no block of it because of its encoding. */
static bool read_text(struct pem *pem, ticketing_error *error)
{
    static const char mark[] = "\xEF\xBB\xBF";
    if (pem->file->is_regular && tk_is_special_file(pem->file->path))
        return refuse(pem, "read", "it is no longer a regular file", error);
    pem->text = BIO_new(BIO_s_mem());
    int number = pem->text ? read_start(pem->file->path, pem->text) : ENOMEM;
    if (number == 0 && BIO_write(pem->text, "\n", 2) != 2) /* The NUL ends each search below. */
        number = ENOMEM;
    if (number) {
        refuse(pem, "read", tk_system_text(number).text, error);
        error->system_error = number;
        tk_hint_at_home(pem->file->path, error);
        return false;
    }
    char *text;
    size_t size = (size_t)BIO_get_mem_data(pem->text, &text) - 2;
    if (size > TICKETING_TLS_FILE_BYTES_MAX) {
        char why[32];
        snprintf(why, sizeof why, "it is larger than %d MiB", TICKETING_TLS_FILE_BYTES_MAX / MEBIBYTE);
        return refuse(pem, "read", why, error);
    }
    if (memchr(text, '\0', size))
        return refuse(pem, "used", "it contains NUL; save the file as UTF-8 in PEM format", error);
    /* If files were joined, each may have brought a byte order mark. */
    for (char *at = text; *at; at++)
        if (*at == *mark && strncmp(at, mark, sizeof mark - 1) == 0)
            memset(at, '\n', sizeof mark - 1);
    pem->is_indented = has_indented_marker(text);
    text[size + 1] = '\n';
    return true;
}

/* Explains why OpenSSL refused a file. */
static bool cannot_use(const struct pem *pem, ticketing_error *error)
{
    const char *reason = ERR_reason_error_string(ERR_peek_error());
    if (pem->is_indented)
        reason = "it is indented; remove the white space before each line";
    return refuse(pem, "used", reason ? reason : "it contains no usable PEM block", error);
}

static void close_text(struct pem *pem)
{
    ERR_clear_error();
    BIO_free(pem->text);
}

static bool add_authorities(X509_STORE *trusted, BIO *text)
{
    char no_password[] = "";
    STACK_OF(X509_INFO) *found = PEM_X509_INFO_read_bio(text, nullptr, nullptr, no_password);
    int added = 0;
    bool is_whole = true;
    for (int i = 0; is_whole && i < sk_X509_INFO_num(found); i++) {
        const X509_INFO *one = sk_X509_INFO_value(found, i);
        is_whole = (one->x509 == nullptr || X509_STORE_add_cert(trusted, one->x509) == 1) &&
                   (one->crl == nullptr || X509_STORE_add_crl(trusted, one->crl) == 1);
        added += one->x509 || one->crl;
    }
    sk_X509_INFO_pop_free(found, X509_INFO_free);
    return is_whole && added > 0;
}

static bool use_chain(SSL_CTX *context, BIO *text)
{
    char no_password[] = "";
    X509 *next = PEM_read_bio_X509_AUX(text, nullptr, nullptr, no_password);
    bool is_used = next && SSL_CTX_use_certificate(context, next) == 1;
    X509_free(next);
    while (is_used && (next = PEM_read_bio_X509(text, nullptr, nullptr, no_password))) {
        is_used = SSL_CTX_add1_chain_cert(context, next) == 1;
        X509_free(next);
    }
    unsigned long last = ERR_peek_last_error();
    return is_used && ERR_GET_LIB(last) == ERR_LIB_PEM && ERR_GET_REASON(last) == PEM_R_NO_START_LINE;
}

static bool use_key(SSL_CTX *context, EVP_PKEY *key)
{
    return key && SSL_CTX_use_PrivateKey(context, key) == 1 && SSL_CTX_check_private_key(context) == 1;
}

bool tk_load_authorities(X509_STORE *trusted, const struct tk_file *file, ticketing_error *error)
{
    struct pem pem = {.what = "CA", .file = file};
    ERR_clear_error();
    bool is_loaded = read_text(&pem, error) && (add_authorities(trusted, pem.text) || cannot_use(&pem, error));
    close_text(&pem);
    return is_loaded;
}

bool tk_load_chain(SSL_CTX *context, const struct tk_file *file, ticketing_error *error)
{
    struct pem pem = {.what = "client certificate", .file = file};
    ERR_clear_error();
    bool is_loaded = read_text(&pem, error) && (use_chain(context, pem.text) || cannot_use(&pem, error));
    close_text(&pem);
    return is_loaded;
}

bool tk_load_key(SSL_CTX *context, const struct tk_file *file, EVP_PKEY *known, ticketing_error *error)
{
    struct pem pem = {.what = "client key", .file = file};
    EVP_PKEY *parsed = nullptr;
    ERR_clear_error();
    bool is_read = known || read_text(&pem, error);
    if (is_read && known == nullptr)
        parsed = PEM_read_bio_PrivateKey(pem.text, nullptr, SSL_CTX_get_default_passwd_cb(context),
                                         SSL_CTX_get_default_passwd_cb_userdata(context));
    bool is_loaded = is_read && (use_key(context, known ? known : parsed) || cannot_use(&pem, error));
    EVP_PKEY_free(parsed);
    close_text(&pem);
    return is_loaded;
}

#endif
