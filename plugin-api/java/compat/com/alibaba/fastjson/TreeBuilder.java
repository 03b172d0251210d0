package com.alibaba.fastjson;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.HashMap;
import java.util.Map;
import weir.internal.JsonIndex;

/** Builds fastjson's values from the index of a text that {@link TreeParser} has checked. */
final class TreeBuilder {
    private static final int MAX_LONG_DIGITS = 18;

    private TreeBuilder() {
    }

    static Object value(JsonIndex index, int token) {
        if (token == JsonIndex.NONE) {
            return null;
        }
        Object known = index.built(token);
        return known != null ? known : index.keep(token, switch (index.kind(token)) {
            case '{' -> new JSONObject(index, token);
            case '[' -> array(index, token);
            case JsonIndex.STRING, JsonIndex.ESCAPED -> index.text(token);
            case 't' -> Boolean.TRUE;
            case 'f' -> Boolean.FALSE;
            case 'n' -> null;
            default -> number(index.text(token));
        });
    }

    static Map<String, Object> members(JsonIndex index, int object) {
        Map<String, Object> members = new HashMap<>();
        for (int name = object + 1; name < index.next(object); name = index.next(name + 1)) {
            members.put(index.text(name), value(index, name + 1));
        }
        return members;
    }

    private static JSONArray array(JsonIndex index, int token) {
        JSONArray array = new JSONArray();
        for (int element = token + 1; element < index.next(token); element = index.next(element)) {
            array.add(value(index, element));
        }
        return array;
    }

    private static Object number(String number) {
        if (number.indexOf('.') >= 0 || number.indexOf('e') >= 0 || number.indexOf('E') >= 0) {
            return new BigDecimal(number);
        }
        if (number.length() > MAX_LONG_DIGITS && new BigInteger(number).bitLength() >= Long.SIZE) {
            return new BigInteger(number);
        }
        long value = Long.parseLong(number);
        return value == (int) value ? (Object) (int) value : (Object) value;
    }
}
