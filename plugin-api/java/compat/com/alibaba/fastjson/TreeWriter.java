package com.alibaba.fastjson;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.Collection;
import java.util.IdentityHashMap;
import java.util.Map;
import weir.internal.JsonText;
import weir.runtime.Host;

/** Writes maps, collections and simple values as fastjson does by default. */
final class TreeWriter {
    private final StringBuilder out = new StringBuilder();
    private final Map<Object, Object> written = new IdentityHashMap<>();

    StringBuilder write(Object value) {
        if (value instanceof String text) {
            return out.append(JsonText.quote(text));
        }
        if (value == null || value instanceof Boolean || value instanceof Integer || value instanceof Long
                || value instanceof BigInteger || value instanceof BigDecimal) {
            return out.append(value);
        }
        if (written.put(value, value) != null) {
            throw Host.unsupported("weir's fastjson cannot write the same object twice");
        }
        if (value instanceof Map<?, ?> map) {
            return writeMap(map);
        }
        if (!(value instanceof Collection<?> elements)) {
            throw Host.unsupported("weir's fastjson cannot write a " + value.getClass().getName());
        }
        String separator = "";
        out.append('[');
        for (Object element : elements) {
            out.append(separator);
            write(element);
            separator = ",";
        }
        return out.append(']');
    }

    private StringBuilder writeMap(Map<?, ?> map) {
        String separator = "";
        out.append('{');
        for (Map.Entry<?, ?> member : map.entrySet()) {
            if (!(member.getKey() instanceof String name)) {
                throw Host.unsupported("weir's fastjson writes only names that are strings");
            }
            if (member.getValue() != null) {
                out.append(separator).append(JsonText.quote(name)).append(':');
                write(member.getValue());
                separator = ",";
            }
        }
        return out.append('}');
    }
}
