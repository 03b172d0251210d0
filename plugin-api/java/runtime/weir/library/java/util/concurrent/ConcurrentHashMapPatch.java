package weir.library.java.util.concurrent;

import java.util.AbstractMap;
import java.util.AbstractSet;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Enumeration;
import java.util.HashMap;
import java.util.Iterator;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentMap;
import java.util.function.Function;
import weir.library.StandIn;

/** A map for one thread that refuses null, and that may be changed during an iteration. */
@StandIn
class ConcurrentHashMapPatch<K, V> extends AbstractMap<K, V> implements ConcurrentMap<K, V> {
    private final Map<K, V> entries = new HashMap<>();

    ConcurrentHashMapPatch() {
    }

    ConcurrentHashMapPatch(int capacity) {
        this(capacity, 1);
    }

    ConcurrentHashMapPatch(int capacity, float loadFactor) {
        this(capacity, loadFactor, 1);
    }

    ConcurrentHashMapPatch(int capacity, float loadFactor, int threads) {
        if (capacity < 0 || !(loadFactor > 0) || threads <= 0) {
            throw new IllegalArgumentException();
        }
    }

    ConcurrentHashMapPatch(Map<? extends K, ? extends V> other) {
        putAll(other);
    }

    public static <K> KeySetView<K, Boolean> newKeySet() {
        return newKeySet(0);
    }

    public static <K> KeySetView<K, Boolean> newKeySet(int capacity) {
        return new KeySetView<>(new ConcurrentHashMapPatch<>(capacity), Boolean.TRUE);
    }

    @Override
    public int size() {
        return entries.size();
    }

    public long mappingCount() {
        return size();
    }

    @Override
    public V get(Object key) {
        return entries.get(Objects.requireNonNull(key));
    }

    @Override
    public boolean containsKey(Object key) {
        return get(key) != null;
    }

    @Override
    public boolean containsValue(Object value) {
        return entries.containsValue(Objects.requireNonNull(value));
    }

    @Override
    public V put(K key, V value) {
        return entries.put(Objects.requireNonNull(key), Objects.requireNonNull(value));
    }

    @Override
    public V putIfAbsent(K key, V value) {
        return entries.putIfAbsent(Objects.requireNonNull(key), Objects.requireNonNull(value));
    }

    @Override
    public V remove(Object key) {
        return entries.remove(Objects.requireNonNull(key));
    }

    @Override
    public boolean remove(Object key, Object value) {
        return entries.remove(Objects.requireNonNull(key), value);
    }

    @Override
    public V replace(K key, V value) {
        return entries.replace(Objects.requireNonNull(key), Objects.requireNonNull(value));
    }

    @Override
    public boolean replace(K key, V expected, V value) {
        return entries.replace(
                Objects.requireNonNull(key), Objects.requireNonNull(expected), Objects.requireNonNull(value));
    }

    @Override
    public void clear() {
        entries.clear();
    }

    @Override
    public KeySetView<K, V> keySet() {
        return new KeySetView<>(this, null);
    }

    public Enumeration<K> keys() {
        return Collections.enumeration(keySet());
    }

    public Enumeration<V> elements() {
        return Collections.enumeration(values());
    }

    @Override
    public Set<Entry<K, V>> entrySet() {
        return new EntrySetView<>(this);
    }

    /** The keys. Adding one is possible if there is a value for it. */
    @StandIn
    static final class KeySetView<K, V> extends AbstractSet<K> {
        private final ConcurrentHashMapPatch<K, V> map;
        private final V value;

        KeySetView(ConcurrentHashMapPatch<K, V> map, V value) {
            this.map = map;
            this.value = value;
        }

        @Override
        public int size() {
            return map.size();
        }

        @Override
        public boolean contains(Object key) {
            return map.containsKey(key);
        }

        @Override
        public boolean add(K key) {
            return value == null ? super.add(key) : map.putIfAbsent(key, value) == null;
        }

        @Override
        public boolean remove(Object key) {
            return map.remove(key) != null;
        }

        @Override
        public Iterator<K> iterator() {
            return new Snapshot<>(map, Entry::getKey);
        }
    }

    @StandIn
    private static final class EntrySetView<K, V> extends AbstractSet<Entry<K, V>> {
        private final ConcurrentHashMapPatch<K, V> map;

        EntrySetView(ConcurrentHashMapPatch<K, V> map) {
            this.map = map;
        }

        @Override
        public int size() {
            return map.size();
        }

        @Override
        public Iterator<Entry<K, V>> iterator() {
            return new Snapshot<>(map, entry -> entry);
        }
    }

    /** Visits the entries that existed at its creation, which the contract allows. */
    @StandIn
    private static final class Snapshot<K, V, T> implements Iterator<T> {
        private final ConcurrentHashMapPatch<K, V> map;
        private final Function<Entry<K, V>, T> view;
        private final Iterator<Entry<K, V>> remaining;
        private Entry<K, V> current;

        Snapshot(ConcurrentHashMapPatch<K, V> map, Function<Entry<K, V>, T> view) {
            this.map = map;
            this.view = view;
            remaining = new ArrayList<>(map.entries.entrySet()).iterator();
        }

        @Override
        public boolean hasNext() {
            return remaining.hasNext();
        }

        @Override
        public T next() {
            current = remaining.next();
            return view.apply(current);
        }

        @Override
        public void remove() {
            if (current == null) {
                throw new IllegalStateException();
            }
            map.remove(current.getKey());
            current = null;
        }
    }
}
