package weir;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import weir.internal.JsonText;

/** A strict parser for one JSON document. */
final class JsonParser {
    private final String text;
    private int at;

    JsonParser(String text) {
        this.text = text;
    }

    Json document() {
        Json value = value(0);
        skipSpace();
        if (at < text.length()) {
            throw expected("the end");
        }
        return value;
    }

    private Json value(int depth) {
        skipSpace();
        int first = peek();
        if ((first == '[' || first == '{') && depth == Json.MAX_DEPTH) {
            throw expected("at most " + Json.MAX_DEPTH + " levels of nesting");
        }
        return switch (first) {
            case '[' -> array(depth + 1);
            case '{' -> object(depth + 1);
            case '"' -> new Json(Json.Type.STRING, string(), null, null);
            case 't' -> word(Json.Type.BOOLEAN, "true");
            case 'f' -> word(Json.Type.BOOLEAN, "false");
            case 'n' -> word(Json.Type.NULL, "null");
            default -> number();
        };
    }

    private Json array(int depth) {
        List<Json> elements = new ArrayList<>();
        at++;
        if (!skip(']')) {
            do {
                elements.add(value(depth));
            } while (skip(','));
            require(']');
        }
        return new Json(Json.Type.ARRAY, null, elements, null);
    }

    private Json object(int depth) {
        Map<String, Json> members = new LinkedHashMap<>();
        at++;
        if (!skip('}')) {
            do {
                String name = string();
                require(':');
                members.put(name, value(depth));
            } while (skip(','));
            require('}');
        }
        return new Json(Json.Type.OBJECT, null, null, members);
    }

    private Json word(Json.Type type, String word) {
        if (!text.startsWith(word, at)) {
            throw expected("a value");
        }
        at += word.length();
        return new Json(type, word, null, null);
    }

    private Json number() {
        int start = at;
        int end = JsonText.endOfNumber(text, start);
        if (end < 0) {
            throw expected("a value");
        }
        at = end;
        return new Json(Json.Type.NUMBER, text.substring(start, end), null, null);
    }

    private String string() {
        require('"');
        StringBuilder unescaped = null;
        int start = at;
        for (int c = peek(); c != '"'; c = peek()) {
            if (c < ' ') {
                throw expected("the end of the string");
            }
            if (c != '\\') {
                at++;
                continue;
            }
            int escaped = JsonText.unescape(text, at);
            if (escaped < 0) {
                throw expected("an escape sequence");
            }
            unescaped = unescaped == null ? new StringBuilder() : unescaped;
            unescaped.append(text.substring(start, at)).append((char) escaped);
            at += JsonText.escapeLength(text, at);
            start = at;
        }
        String rest = text.substring(start, at++);
        return unescaped == null ? rest : unescaped.append(rest).toString();
    }

    /** Returns the next character, or -1 at the end. */
    private int peek() {
        return at < text.length() ? text.charAt(at) : -1;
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
