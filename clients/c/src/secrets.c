#include "secrets.h"

#include "files.h"
#include "transport.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

constexpr int FILE_BYTES_MAX = TICKETING_SECRET_FILE_BYTES_MAX;
constexpr int NAME_BYTES_MAX = 32;
constexpr int LONG_BYTES = 16;

#define EXACT_HINT ". To use a secret exactly as it is written, write `NAME:exact SECRET`"

struct entry {
    int line;
    char *text;
    const char *name, *secret;
};

static bool starts_with(const char *text, const char *start) { return strncmp(text, start, strlen(start)) == 0; }

/* Whether `end`, in any case, comes right before `at`. */
static bool follows(const char *text, const char *at, const char *end)
{
    size_t size = strlen(end);
    return (size_t)(at - text) >= size && strncasecmp(at - size, end, size) == 0;
}

static bool is_utf8(const char *text, const char *end)
{
    while (text < end) {
        if (*text == '\0')
            text++;
        else if (tk_next_character(&text, (size_t)(end - text)) == 0)
            return false;
    }
    return true;
}

static bool is_invisible(uint32_t point)
{
    static const uint32_t ranges[][2] = {{0x01, 0x1F},     {0x7F, 0xA0},     {0xAD, 0xAD},
                                         {0x1680, 0x1680}, {0x2000, 0x200F}, {0x2028, 0x202F},
                                         {0x205F, 0x206F}, {0x3000, 0x3000}, {0xFEFF, 0xFEFF}};
    for (size_t i = 0; i < sizeof ranges / sizeof *ranges; i++)
        if (point >= ranges[i][0] && point <= ranges[i][1])
            return true;
    return false;
}

static bool is_assignment(const char *text, const char *space)
{
    const char *equals = strchr(text, '=');
    if (starts_with(text, "export ") || (space && starts_with(space, " = ")))
        return true;
    return equals && (follows(text, equals, "secret") || follows(text, equals, "token") ||
                      (starts_with(text, "TICKETING_") && (!space || equals < space)));
}

static bool is_quoted(const char *text)
{
    size_t size = strlen(text);
    return size >= 2 && strchr("\"'`", *text) && text[size - 1] == *text;
}

/* Returns why an entry could mean two secrets, or nullptr. */
static const char *ambiguity(const char *text, const char *space, bool is_alone)
{
    const char *secret = space ? space + 1 : text;
    bool has_invisible = false;
    if (*text == '#' && !is_alone)
        return "hash: it could be a comment or a secret; for a comment, put a space after the #" EXACT_HINT;
    for (const char *at = text; *at;)
        has_invisible |= is_invisible(tk_next_character(&at, SIZE_MAX));
    if (strchr(text, '\t'))
        return "tab: it contains a tab; put one space between the name and the secret" EXACT_HINT;
    if (has_invisible)
        return "invisible: it contains an invisible character, such as a no-break space; remove it" EXACT_HINT;
    if (text[strlen(text) - 1] == ' ' || *secret == ' ')
        return "space: there is an extra space before or after the secret; remove it" EXACT_HINT;
    if (strstr(text, " #") || strstr(text, " // ") || strstr(text, " ; "))
        return "comment: it seems to end with a comment; put the comment on a line that starts with `# `" EXACT_HINT;
    if (is_assignment(text, space))
        return "assignment: it looks like the assignment of a variable; write only the secret" EXACT_HINT;
    const char *at = secret;
    uint32_t first = tk_next_character(&at, SIZE_MAX);
    if (is_quoted(text) || is_quoted(secret) || (first >= 0x2018 && first <= 0x201F))
        return "quotes: the secret is in quotes; remove them" EXACT_HINT;
    return nullptr;
}

/* Splits an entry into its name and secret. Returns why it is refused, or nullptr. */
static const char *parse_entry(struct entry *entry, bool is_alone)
{
    static const char exact[] = ":exact";
    static const char letters[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-";
    char *text = entry->text, *space = strchr(text, ' ');
    size_t word = strcspn(text, " ");
    bool is_exact = word >= strlen(exact) && starts_with(text + word - strlen(exact), exact);
    const char *cause = is_exact ? nullptr : ambiguity(text, space, is_alone);
    if (cause)
        return cause;
    entry->name = space || is_exact ? text : "default";
    entry->secret = space ? space + 1 : is_exact ? "" : text;
    text[is_exact ? word - strlen(exact) : word] = '\0';
    size_t name_size = strlen(entry->name), size = strlen(entry->secret);
    if (name_size < 1 || name_size > NAME_BYTES_MAX || strspn(entry->name, letters) < name_size)
        return "name: the part before the space must be a name of 1 to 32 characters (A-Z a-z 0-9 . _ -)";
    if (size < 1 || size > TICKETING_SECRET_BYTES_MAX)
        return "length: a secret must have 1 to 1024 bytes";
    if (!is_exact && name_size >= LONG_BYTES && (size < LONG_BYTES || strchr(entry->secret, ' ')))
        return "order: the first word could be a name or the secret; write `name secret`, without a note" EXACT_HINT;
    return nullptr;
}

// NOLINTBEGIN(clang-analyzer-security.ArrayBound): the analyser doesn't know that strspn() and strcspn() stop at NUL.
static bool is_skipped(const char *line)
{
    line += strspn(line, " \t");
    return line[strspn(line, "#")] == '\0' || (*line == '#' && strpbrk(line, " \t"));
}

/* Cuts the text, which has a NUL at `end`, into lines. Returns how many of them are entries. */
static size_t find_entries(char *text, const char *end, struct entry **entries, struct tk_refusal *refusal)
{
    size_t count = 0, room = 0;
    for (int line = 1; text < end; line++) {
        char *line_end = text + strcspn(text, "\r\n");
        if (line_end < end && *line_end == '\0') {
            *refusal = (struct tk_refusal){line, "nul: a secret must not contain NUL; save the file as UTF-8"};
            return 0;
        }
        size_t ending = starts_with(line_end, "\r\n") ? 2 : 1;
        *line_end = '\0';
        if (!is_skipped(text)) {
            if (count == room) {
                room = 2 * room + 1;
                *entries = tk_reallocate(*entries, room * sizeof **entries);
            }
            (*entries)[count++] = (struct entry){.line = line, .text = text + strspn(text, " ")};
        }
        text = line_end + ending;
    }
    *refusal = (struct tk_refusal){0, "empty: it contains no secret"};
    return count;
}
// NOLINTEND(clang-analyzer-security.ArrayBound)

static int by_name_and_line(const void *first, const void *second)
{
    const struct entry *one = first, *other = second;
    int order = strcmp(one->name, other->name);
    return order ? order : one->line - other->line;
}

/* Returns the first line that repeats a name, or 0. Sorts the entries. */
static int repeating_line(struct entry *entries, size_t count)
{
    int line = 0;
    qsort(entries, count, sizeof *entries, by_name_and_line);
    for (size_t i = 1; i < count; i++)
        if (strcmp(entries[i - 1].name, entries[i].name) == 0 && (line == 0 || entries[i].line < line))
            line = entries[i].line;
    return line;
}

/* There must be at least one entry. */
static char *first_secret(struct entry *entries, size_t count, struct tk_refusal *refusal)
{
    const char *cause = nullptr;
    size_t valid = 0;
    while (valid < count && (cause = parse_entry(&entries[valid], count == 1)) == nullptr)
        valid++;
    const char *secret = entries[0].secret;
    int line = repeating_line(entries, valid);
    if (line)
        *refusal = (struct tk_refusal){
            line, "twice: an earlier line has the same name (a secret without one is called `default`)"};
    else if (cause)
        *refusal = (struct tk_refusal){entries[valid].line, cause};
    return line || cause ? nullptr : tk_copy_text(secret);
}

char *tk_parse_secret_file(const uint8_t *data, size_t size, struct tk_refusal *refusal)
{
    char *text = memcpy(tk_allocate(size + 1), data, size), *secret = nullptr;
    struct entry *entries = nullptr;
    *refusal = (struct tk_refusal){0, "utf-8: it is not valid UTF-8; save the file as UTF-8"};
    if (is_utf8(text, text + size)) {
        size_t mark = starts_with(text, "\xEF\xBB\xBF") ? 3 : 0;
        size_t count = find_entries(text + mark, text + size, &entries, refusal);
        secret = count ? first_secret(entries, count, refusal) : nullptr;
    }
    free(entries);
    free(text);
    return secret;
}

char *tk_read_secret_file(const char *path, ticketing_error *error)
{
    struct tk_refusal refusal = {0, "size: it is larger than 1 MiB"};
    uint8_t *data = tk_allocate(FILE_BYTES_MAX + 1);
    char *secret = nullptr, line[32] = "";
    FILE *file = fopen(path, "rbe");
    size_t size = file ? fread(data, 1, FILE_BYTES_MAX + 1, file) : 0;
    int number = file && !ferror(file) ? 0 : errno;
    if (file)
        fclose(file);
    if (number) {
        *error = tk_error(TICKETING_INVALID_ARGUMENT, "TICKETING_SECRET_FILE '%s' can't be read: %s", path,
                          tk_system_text(number).text);
        error->system_error = number;
        tk_hint_at_home(path, error);
    } else if (size > FILE_BYTES_MAX || !(secret = tk_parse_secret_file(data, size, &refusal))) {
        if (refusal.line)
            snprintf(line, sizeof line, ", line %d", refusal.line);
        *error = tk_error(TICKETING_INVALID_ARGUMENT, "TICKETING_SECRET_FILE '%s'%s%s", path, line,
                          strchr(refusal.cause, ':'));
    }
    free(data);
    return secret;
}
