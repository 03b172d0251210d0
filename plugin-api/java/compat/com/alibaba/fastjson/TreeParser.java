package com.alibaba.fastjson;

import java.math.BigDecimal;
import java.math.BigInteger;
import weir.Json;
import weir.internal.JsonText;
import weir.runtime.Host;

/**
 * Parses JSON into fastjson's tree, also with single quotes, bare names and surplus commas.
 *
 * <p>fastjson accepts much else that is not JSON, and a filter may catch JSONException and reject the message. So this
 * throws that exception only where fastjson is known to: on plain text, and on text that ends too soon or continues
 * after its value. Any other invalid text fails the message.
 */
final class TreeParser {
    private static final int END = -1;
    private static final char END_OF_INPUT = 0x1a;
    private static final int MAX_LONG_DIGITS = 18;

    /** The characters that can continue one of fastjson's numbers where JSON's ends. */
    private static final String NUMBER_SUFFIXES = "0123456789BSLFD";

    private final String text;
    private int at;

    TreeParser(String text) {
        this.text = text;
    }

    Object document() {
        if (text.indexOf(END_OF_INPUT) >= 0) {
            throw unsupported("the character U+001A");
        }
        boolean hasByteOrderMark = text.startsWith("\ufeff");
        at = hasByteOrderMark ? 1 : 0;
        if (next() == END) {
            if (hasByteOrderMark) {
                throw unsupported("a byte order mark without a value");
            }
            return null;
        }
        if (isPlainText()) {
            throw new JSONException("syntax error, pos " + at);
        }
        Object value = value(0);
        if (value instanceof Number && NUMBER_SUFFIXES.indexOf(peek()) >= 0) {
            throw invalid();
        }
        if (next() == END) {
            return value;
        }
        // fastjson skips comments and control characters, and has other exceptions for broken strings.
        boolean isCertain = peek() > ' ' && "/\"'\u007f".indexOf(peek()) < 0;
        throw isCertain ? new JSONException("not close json text, pos " + at) : invalid();
    }

    /** Returns whether the text starts with something that no value of fastjson starts with. */
    private boolean isPlainText() {
        for (String word : new String[] {"true", "false", "null", "new", "undefined", "NaN", "Set", "TreeSet"}) {
            if (text.regionMatches(true, at, word, 0, word.length())) {
                return false;
            }
        }
        return isLetter(peek()) || peek() == '<' || peek() >= 0xa0;
    }

    private Object value(int depth) {
        int first = next();
        if (depth > Json.MAX_DEPTH) {
            throw unsupported("more than " + Json.MAX_DEPTH + " levels of nesting");
        }
        return switch (first) {
            case '{' -> object(depth + 1);
            case '[' -> array(depth + 1);
            case '"', '\'' -> string();
            case 't' -> word("true", Boolean.TRUE);
            case 'f' -> word("false", Boolean.FALSE);
            case 'n' -> word("null", null);
            default -> number();
        };
    }

    private JSONObject object(int depth) {
        JSONObject object = new JSONObject();
        at++;
        while (hasMember('}')) {
            String name = peek() == '"' || peek() == '\'' ? string() : bareName();
            if (name.equals("@type") || name.equals("$ref")) {
                throw unsupported("the name " + name);
            }
            if (next() != ':') {
                throw invalid();
            }
            at++;
            object.put(name, member(depth, '}'));
        }
        return object;
    }

    private JSONArray array(int depth) {
        JSONArray array = new JSONArray();
        at++;
        while (hasMember(']')) {
            array.add(member(depth, ']'));
        }
        return array;
    }

    private boolean hasMember(char close) {
        while (next() == ',') {
            at++;
        }
        if (peek() != close) {
            return true;
        }
        at++;
        return false;
    }

    private Object member(int depth, char close) {
        Object value = value(depth);
        if (next() != ',' && peek() != close) {
            throw invalid();
        }
        return value;
    }

    private Object word(String word, Object value) {
        if (!text.startsWith(word, at)) {
            throw word.startsWith(text.substring(at)) ? truncated() : invalid();
        }
        at += word.length();
        return value;
    }

    private Object number() {
        int end = JsonText.endOfNumber(text, at);
        if (end < 0) {
            throw invalid();
        }
        String number = text.substring(at, end);
        at = end;
        if (number.indexOf('.') >= 0 || number.indexOf('e') >= 0 || number.indexOf('E') >= 0) {
            try {
                return new BigDecimal(number);
            } catch (NumberFormatException error) {
                throw unsupported("the exponent of " + number);
            }
        }
        if (number.length() > MAX_LONG_DIGITS && new BigInteger(number).bitLength() >= Long.SIZE) {
            return new BigInteger(number);
        }
        long value = Long.parseLong(number);
        return value == (int) value ? (Object) (int) value : (Object) value;
    }

    private String string() {
        int quote = text.charAt(at++);
        StringBuilder content = new StringBuilder();
        for (int c = peek(); c != quote; c = peek()) {
            if (c == END) {
                throw truncated();
            }
            int unescaped = c;
            if (c == '\\') {
                unescaped = text.startsWith("'", at + 1) ? '\'' : JsonText.unescape(text, at);
                if (unescaped < 0) {
                    throw invalid();
                }
            }
            content.append((char) unescaped);
            at += c == '\\' ? JsonText.escapeLength(text, at) : 1;
        }
        at++;
        return content.toString();
    }

    private String bareName() {
        int start = at;
        while (isLetter(peek()) || peek() == '_' || at > start && peek() >= '0' && peek() <= '9') {
            at++;
        }
        if (at == start) {
            throw invalid();
        }
        return text.substring(start, at);
    }

    private static boolean isLetter(int c) {
        return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z';
    }

    private int peek() {
        return at < text.length() ? text.charAt(at) : END;
    }

    /** Skips white space, and returns the character after it. */
    private int next() {
        while (JsonText.isSpace(peek())) {
            at++;
        }
        return peek();
    }

    private RuntimeException invalid() {
        return peek() == END ? truncated() : unsupported("the invalid JSON at character " + (at + 1));
    }

    private static RuntimeException truncated() {
        return new JSONException("syntax error, the text ends too soon");
    }

    private static RuntimeException unsupported(String what) {
        return Host.unsupported("weir's fastjson does not support " + what);
    }
}
