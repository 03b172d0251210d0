package com.alibaba.fastjson;

import java.math.BigDecimal;
import weir.Json;
import weir.internal.JsonIndex;
import weir.internal.JsonText;
import weir.runtime.Host;

/**
 * Checks and indexes JSON, also with single quotes, bare names and surplus commas.
 *
 * <p>fastjson accepts much else that is not JSON, and a filter may catch JSONException and reject the message. So this
 * throws that exception only where fastjson is known to: on plain text, and on text that ends too soon or continues
 * after its value. Any other invalid text fails the message.
 */
final class TreeParser {
    private static final int END = -1;
    private static final char END_OF_INPUT = 0x1a;
    private static final int MAX_EXPONENT_DIGITS = 9;

    /** The characters that can continue one of fastjson's numbers where JSON's ends. */
    private static final String NUMBER_SUFFIXES = "0123456789BSLFD";

    private final String text;
    private final char[] chars;
    private final JsonIndex index;
    private int at;

    TreeParser(String text) {
        this.text = text;
        chars = text.toCharArray();
        index = new JsonIndex(text);
    }

    Object document() {
        boolean hasByteOrderMark = text.startsWith("\ufeff");
        at = hasByteOrderMark ? 1 : 0;
        if (next() == END) {
            if (hasByteOrderMark) {
                throw unsupported("a byte order mark without a value");
            }
            return null;
        }
        if (isPlainText()) {
            throw syntaxError("syntax error, pos " + at);
        }
        value(0);
        Object value = TreeBuilder.value(index, 0);
        if (value instanceof Number && NUMBER_SUFFIXES.indexOf(peek()) >= 0) {
            throw invalid();
        }
        if (next() == END) {
            return value;
        }
        // fastjson skips comments and control characters, and has other exceptions for broken strings.
        boolean isCertain = peek() > ' ' && "/\"'\u007f".indexOf(peek()) < 0;
        throw isCertain ? syntaxError("not close json text, pos " + at) : invalid();
    }

    /** Returns whether the text starts with something that no value of fastjson starts with. */
    private boolean isPlainText() {
        if (!isLetter(peek()) && peek() != '<' && peek() < 0xa0) {
            return false;
        }
        for (String word : new String[] {"true", "false", "null", "new", "undefined", "NaN", "Set", "TreeSet"}) {
            if (text.regionMatches(true, at, word, 0, word.length())) {
                return false;
            }
        }
        return true;
    }

    private void value(int depth) {
        int first = next();
        if (depth > Json.MAX_DEPTH) {
            throw unsupported("more than " + Json.MAX_DEPTH + " levels of nesting");
        }
        switch (first) {
            case '{' -> container(depth + 1, '}');
            case '[' -> container(depth + 1, ']');
            case '"', '\'' -> string((char) first);
            case 't' -> word("true");
            case 'f' -> word("false");
            case 'n' -> word("null");
            default -> number(first);
        }
    }

    private void container(int depth, char close) {
        int token = index.add(peek(), at, at);
        at++;
        for (int first = afterCommas(); first != close; first = afterCommas()) {
            if (close == '}') {
                name(first);
            }
            value(depth);
            int following = next();
            if (following != ',' && following != close) {
                throw invalid();
            }
        }
        at++;
        index.close(token);
    }

    private int afterCommas() {
        int c = next();
        for (; c == ','; c = next()) {
            at++;
        }
        return c;
    }

    private void name(int first) {
        int start = at;
        int token = first == '"' || first == '\'' ? string((char) first) : bareName();
        int initial = start + 1 < at ? chars[start + 1] : END;
        if (initial == '@' || initial == '$' || initial == '\\') {
            String name = index.text(token);
            if (name.equals("@type") || name.equals("$ref")) {
                throw unsupported("the name " + name);
            }
        }
        if (next() != ':') {
            throw invalid();
        }
        at++;
    }

    private void word(String word) {
        if (!text.startsWith(word, at)) {
            throw word.startsWith(text.substring(at)) ? truncated() : invalid();
        }
        index.add(peek(), at, at + word.length());
        at += word.length();
    }

    private void number(int first) {
        int end = JsonText.endOfNumber(text, at);
        if (end < 0) {
            throw invalid();
        }
        int token = index.add(first, at, end);
        // Only an exponent of ten digits can be out of range.
        if (end - at > MAX_EXPONENT_DIGITS && hasExponent(end)) {
            try {
                new BigDecimal(index.text(token));
            } catch (NumberFormatException error) {
                throw unsupported("the exponent of " + index.text(token));
            }
        }
        at = end;
    }

    private boolean hasExponent(int end) {
        for (int i = at; i < end; i++) {
            if (isLetter(chars[i])) {
                return true;
            }
        }
        return false;
    }

    private int string(char quote) {
        int start = ++at;
        int kind = JsonIndex.STRING;
        while (true) {
            at = JsonText.endOfPlain(chars, at, quote);
            int c = peek();
            if (c == quote) {
                return index.add(kind, start, at++);
            }
            if (c == END || c == END_OF_INPUT
                    || c == '\\' && !text.startsWith("'", at + 1) && JsonText.unescape(text, at) < 0) {
                throw invalid();
            }
            kind = c == '\\' ? JsonIndex.ESCAPED : kind;
            at += c == '\\' ? JsonText.escapeLength(text, at) : 1;
        }
    }

    private int bareName() {
        int start = at;
        while (isLetter(peek()) || peek() == '_' || at > start && peek() >= '0' && peek() <= '9') {
            at++;
        }
        if (at == start) {
            throw invalid();
        }
        return index.add(JsonIndex.STRING, start, at);
    }

    private static boolean isLetter(int c) {
        return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z';
    }

    private int peek() {
        return at < chars.length ? chars[at] : END;
    }

    /** Skips white space, and returns the character after it. */
    private int next() {
        int c = peek();
        for (; c <= ' ' && JsonText.isSpace(c); c = peek()) {
            at++;
        }
        return c;
    }

    private RuntimeException invalid() {
        return peek() == END ? truncated() : unsupported("the invalid JSON at character " + (at + 1));
    }

    private RuntimeException truncated() {
        return syntaxError("syntax error, the text ends too soon");
    }

    /** fastjson takes U+001A for the end of the text, so it may see no error. */
    private RuntimeException syntaxError(String message) {
        return text.indexOf(END_OF_INPUT) >= 0 ? unsupported("the character U+001A") : new JSONException(message);
    }

    private static RuntimeException unsupported(String what) {
        return Host.unsupported("weir's fastjson does not support " + what);
    }
}
