package weir.runtime;

import java.util.AbstractMap;
import java.util.AbstractSet;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import weir.internal.JsonText;

/**
 * All properties of one kind.
 *
 * <p>An attempt to change them fails the message even inside {@code try}, because RocketMQ would have allowed it.
 */
final class PropertyMap extends AbstractMap<String, String> {
    /** The three fields for properties are the first columns. */
    private static final PropertyMap[] LATEST = new PropertyMap[3];

    private final long owner;
    private final Map<String, String> properties;
    private PropertyMap hashed;

    private PropertyMap(long owner, Map<String, String> properties) {
        this.owner = owner;
        this.properties = properties;
    }

    /** Returns the JSON object between two addresses. It is parsed once for each column and owner. */
    static PropertyMap cached(int column, long owner, int start, int end) {
        if (LATEST[column] == null || LATEST[column].owner != owner) {
            LATEST[column] = new PropertyMap(owner, parse(start, end));
        }
        return LATEST[column];
    }

    /** The host writes a valid object of strings, so names and values alternate, and the rest needs no check. */
    private static Map<String, String> parse(int start, int end) {
        Map<String, String> properties = new LinkedHashMap<>();
        String name = null;
        int at = start;
        while (at < end) {
            if (Memory.u8(at++) != '"') {
                continue;
            }
            int first = at;
            boolean hasEscapes = false;
            while (Memory.u8(at) != '"') {
                hasEscapes |= Memory.u8(at) == '\\';
                at += Memory.u8(at) == '\\' ? 2 : 1;
            }
            String raw = Memory.text(first, at++ - first);
            String text = hasEscapes ? unescape(raw) : raw;
            if (name == null) {
                name = text;
            } else {
                properties.put(name, text);
                name = null;
            }
        }
        return properties;
    }

    private static String unescape(String raw) {
        StringBuilder text = new StringBuilder();
        int at = 0;
        while (at < raw.length()) {
            boolean isEscape = raw.charAt(at) == '\\';
            text.append(isEscape ? (char) JsonText.unescape(raw, at) : raw.charAt(at));
            at += isEscape ? JsonText.escapeLength(raw, at) : 1;
        }
        return text.toString();
    }

    /** Returns the same properties in the order that a HashMap has if they are added one by one. */
    PropertyMap inHashOrder() {
        if (hashed == null) {
            Map<String, String> copy = new HashMap<>();
            for (Map.Entry<String, String> entry : properties.entrySet()) {
                copy.put(entry.getKey(), entry.getValue());
            }
            hashed = new PropertyMap(owner, copy);
        }
        return hashed;
    }

    @Override
    public String get(Object name) {
        return properties.get(name);
    }

    @Override
    public boolean containsKey(Object name) {
        return properties.containsKey(name);
    }

    @Override
    public String put(String name, String value) {
        throw readOnly();
    }

    @Override
    public Set<Map.Entry<String, String>> entrySet() {
        return new AbstractSet<>() {
            @Override
            public int size() {
                return properties.size();
            }

            @Override
            public Iterator<Map.Entry<String, String>> iterator() {
                return new Entries(properties.entrySet().iterator());
            }
        };
    }

    private static RuntimeException readOnly() {
        return Host.unsupported("a filter cannot change properties");
    }

    private record Entries(Iterator<Map.Entry<String, String>> inner) implements Iterator<Map.Entry<String, String>> {
        @Override
        public boolean hasNext() {
            return inner.hasNext();
        }

        @Override
        public Map.Entry<String, String> next() {
            return new Property(inner.next());
        }

        @Override
        public void remove() {
            throw readOnly();
        }
    }

    private static final class Property extends SimpleImmutableEntry<String, String> {
        private static final long serialVersionUID = 1L;

        Property(Map.Entry<String, String> entry) {
            super(entry.getKey(), entry.getValue());
        }

        @Override
        public String setValue(String value) {
            throw readOnly();
        }
    }
}
