package weir;

import weir.internal.JsonIndex;
import weir.internal.JsonText;

/** A strict parser for one JSON document. It checks the whole text, and builds only an index. */
final class JsonParser {
    private final String text;
    private final char[] chars;
    private final JsonIndex index;
    private int at;

    JsonParser(String text) {
        this.text = text;
        chars = text.toCharArray();
        index = new JsonIndex(text);
    }

    JsonIndex document() {
        value(0);
        skipSpace();
        if (at < chars.length) {
            throw expected("the end");
        }
        return index;
    }

    private void value(int depth) {
        skipSpace();
        int first = peek();
        if ((first == '[' || first == '{') && depth == Json.MAX_DEPTH) {
            throw expected("at most " + Json.MAX_DEPTH + " levels of nesting");
        }
        switch (first) {
            case '[' -> container(depth + 1, ']');
            case '{' -> container(depth + 1, '}');
            case '"' -> string();
            case 't' -> word("true");
            case 'f' -> word("false");
            case 'n' -> word("null");
            default -> scalar(JsonText.endOfNumber(text, at));
        }
    }

    private void container(int depth, char close) {
        int token = index.add(peek(), at, at);
        at++;
        if (!skip(close)) {
            do {
                if (close == '}') {
                    string();
                    require(':');
                }
                value(depth);
            } while (skip(','));
            require(close);
        }
        index.close(token);
    }

    private void word(String word) {
        scalar(text.startsWith(word, at) ? at + word.length() : -1);
    }

    private void scalar(int end) {
        if (end < 0) {
            throw expected("a value");
        }
        index.add(peek(), at, end);
        at = end;
    }

    private void string() {
        require('"');
        int start = at;
        int kind = JsonIndex.STRING;
        for (at = JsonText.endOfPlain(chars, at, '"'); peek() != '"'; at = JsonText.endOfPlain(chars, at, '"')) {
            if (peek() != '\\') {
                throw expected("the end of the string");
            }
            if (JsonText.unescape(text, at) < 0) {
                throw expected("an escape sequence");
            }
            kind = JsonIndex.ESCAPED;
            at += JsonText.escapeLength(text, at);
        }
        index.add(kind, start, at++);
    }

    /** Returns the next character, or -1 at the end. */
    private int peek() {
        return at < chars.length ? chars[at] : -1;
    }

    private void skipSpace() {
        while (JsonText.isSpace(peek())) {
            at++;
        }
    }

    private boolean skip(char token) {
        skipSpace();
        if (peek() != token) {
            return false;
        }
        at++;
        return true;
    }

    private void require(char token) {
        if (!skip(token)) {
            throw expected("'" + token + "'");
        }
    }

    private JsonException expected(String what) {
        return new JsonException("invalid JSON: expected " + what + " at character " + (at + 1));
    }
}
