// Repair of text for the host, which traps on invalid UTF-8. Logging a payload or truncating a line produces it.

#include "weir_internal.h"

/// Returns the length of the first character in bytes, or 0 if it is invalid.
static int character_length(const unsigned char *text) {
    static const uint32_t MINIMUM[] = {[2] = 0x80, [3] = 0x800, [4] = 0x10000};
    if (text[0] < 0x80) {
        return 1;
    }
    if (text[0] < 0xC0 || text[0] >= 0xF8) {
        return 0;
    }
    int length = 2 + (text[0] >= 0xE0) + (text[0] >= 0xF0);
    uint32_t code_point = text[0] & (0x7FU >> (unsigned)length);
    for (int i = 1; i < length; i++) {
        if ((text[i] & 0xC0U) != 0x80) {
            return 0;
        }
        code_point = (code_point << 6U) | (text[i] & 0x3FU);
    }
    bool surrogate = code_point >= 0xD800 && code_point <= 0xDFFF;
    return code_point >= MINIMUM[length] && code_point <= 0x10FFFF && !surrogate ? length : 0;
}

void weir_repair_utf8(char *text) {
    while (*text) {
        int length = character_length((const unsigned char *)text);
        if (length == 0) {
            *text++ = '?';
        }
        text += length;
    }
}
