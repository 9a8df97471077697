/* Runs the cases of spec/secret-files.txt. */
#include "../src/secrets.h"
#include "check.h"

#include <string.h>

/* Decodes hex in place, and returns the number of bytes. */
static size_t unhex(char *text)
{
    size_t size = strlen(text) / 2;
    for (size_t i = 0; i < size; i++)
        text[i] = (char)strtol((char[]){text[2 * i], text[2 * i + 1], '\0'}, nullptr, 16);
    text[size] = '\0';
    return size;
}

static char *field() { return strtok(nullptr, "\t\n"); }

/* REQ-URL-SECRETFILE */
static void secret_files_are_parsed_as_the_spec_says()
{
    FILE *file = fopen(VECTORS "/../secret-files.txt", "r");
    char *line = nullptr;
    size_t room = 0, cases = 0;
    CHECK(file);
    while (getline(&line, &room, file) > 0) {
        if (*line == '#' || *line == '\n')
            continue;
        puts(strtok(line, "\t"));
        char *content = field(), *verdict = field(), *expected = field(), *cause = field();
        struct tk_refusal refusal;
        char *secret = tk_parse_secret_file((uint8_t *)content, unhex(content), &refusal);
        if (strcmp(verdict, "ok") == 0) {
            CHECK(secret && unhex(expected) > 0 && strcmp(secret, expected) == 0);
        } else {
            CHECK(secret == nullptr && refusal.line == atoi(expected));
            CHECK(strncmp(refusal.cause, cause, strlen(cause)) == 0 && refusal.cause[strlen(cause)] == ':');
        }
        free(secret);
        cases++;
    }
    CHECK(cases > 100);
    free(line);
    fclose(file);
}

int main()
{
    RUN(secret_files_are_parsed_as_the_spec_says);
    return 0;
}
