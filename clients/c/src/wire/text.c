/* UTF-8, and the rule for labels. */
#include "wire.h"

uint32_t tk_next_character(const char **text, size_t size)
{
    const uint8_t first = (uint8_t)*(*text)++;
    if (first < 0x80)
        return first;
    if (first < 0xC2 || first > 0xF4)
        return 0;
    size_t more = 1U + (first >= 0xE0) + (first >= 0xF0);
    uint32_t point = first & 0x3FU >> more;
    /* The range of the second byte rules out overlong forms, surrogates and what lies above U+10FFFF. */
    uint8_t low = first == 0xE0 ? 0xA0 : first == 0xF0 ? 0x90 : 0x80;
    uint8_t high = first == 0xED ? 0x9F : first == 0xF4 ? 0x8F : 0xBF;
    for (size_t i = 1; i <= more; i++, low = 0x80, high = 0xBF) {
        if (i >= size || (uint8_t)(**text) < low || (uint8_t)(**text) > high)
            return 0;
        point = point << 6 | (*(*text)++ & 0x3F);
    }
    return point;
}

bool tk_is_label_character(uint32_t point) { return point >= 0x20 && (point < 0x7F || point > 0x9F); }

bool tk_is_label(const char *label, size_t size)
{
    for (const char *end = label + size; label < end;)
        if (!tk_is_label_character(tk_next_character(&label, (size_t)(end - label))))
            return false;
    return size <= TICKETING_LABEL_BYTES_MAX;
}
