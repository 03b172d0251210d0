package weir.runtime;

import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import org.teavm.interop.Import;
import weir.Table;
import weir.TopicSet;
import weir.Topics;
import weir.internal.Utf8;

/** The host's topic sets for one request. */
final class HostTopics implements Topics {
    static final int NO_HANDLE = -1;

    private static final String TOPICS = "weir:extension/topics@1.0.0";

    private final List<HostSet> sets = new ArrayList<>();
    private boolean isClosed;

    @Import(module = TOPICS, name = "all")
    private static native int importedAll();

    @Import(module = TOPICS, name = "with-property")
    private static native int importedWithProperty(int key, int keyLength, int value, int valueLength);

    @Import(module = TOPICS, name = "matching")
    private static native void importedMatching(int pattern, int length, int result);

    @Import(module = TOPICS, name = "named")
    private static native void importedNamed(int names, int length, int result);

    @Import(module = TOPICS, name = "names")
    private static native void importedNames(int set, int start, int limit, int result);

    @Import(module = TOPICS, name = "in-table")
    private static native void importedInTable(int table, int tableLength, int column, int columnLength, int value,
            int valueLength, int topicColumn, int topicColumnLength, int result);

    @Import(module = TOPICS, name = "[method]set.unite")
    private static native void importedUnite(int set, int other, int result);

    @Import(module = TOPICS, name = "[method]set.intersect")
    private static native void importedIntersect(int set, int other, int result);

    @Import(module = TOPICS, name = "[method]set.without")
    private static native void importedWithout(int set, int other, int result);

    @Import(module = TOPICS, name = "[resource-drop]set")
    private static native void importedDrop(int set);

    @Override
    public TopicSet all() {
        requireOpen();
        return adopt(importedAll());
    }

    @Override
    public TopicSet withProperty(String key, String value) {
        requireOpen();
        byte[] keyBytes = Utf8.encode(key);
        byte[] valueBytes = Utf8.encode(value);
        int keyAt = Memory.store(keyBytes);
        int handle = importedWithProperty(keyAt, keyBytes.length, Memory.store(valueBytes), valueBytes.length);
        Memory.release(keyAt);
        return adopt(handle);
    }

    @Override
    public TopicSet matching(String pattern) {
        byte[] bytes = Utf8.encode(pattern);
        int result = newResult();
        importedMatching(Memory.store(bytes), bytes.length, result);
        return adoptResult(result);
    }

    @Override
    public TopicSet named(Collection<String> names) {
        for (String name : names) {
            if (name.indexOf('\n') >= 0) {
                throw new IllegalArgumentException("a topic name cannot contain a line feed");
            }
        }
        byte[] bytes = Utf8.encode(String.join("\n", names));
        int result = newResult();
        importedNamed(Memory.store(bytes), bytes.length, result);
        return adoptResult(result);
    }

    @Override
    public TopicSet inTable(Table table, String column, String value, String topicColumn) {
        byte[] name = Utf8.encode(table.name());
        byte[] searched = Utf8.encode(column);
        byte[] text = Utf8.encode(value);
        byte[] wanted = Utf8.encode(topicColumn);
        int result = newResult();
        importedInTable(Memory.store(name), name.length, Memory.store(searched), searched.length, Memory.store(text),
                text.length, Memory.store(wanted), wanted.length, result);
        return adoptResult(result);
    }

    int handleOf(TopicSet set) {
        requireOpen();
        if (set instanceof HostSet own && own.topics() == this) {
            return own.handle;
        }
        throw new IllegalArgumentException(set == null ? "the topic set is null" : "the set is not of this request");
    }

    /** Drops all sets except the answer, whose ownership passes to the host. */
    void close(int answer) {
        isClosed = true;
        for (HostSet set : sets) {
            if (set.handle != answer) {
                importedDrop(set.handle);
            }
        }
    }

    private void requireOpen() {
        if (isClosed) {
            throw new IllegalStateException("topic sets are valid only during their request");
        }
    }

    private int newResult() {
        requireOpen();
        return Memory.allocate(Exports.RESULT_BYTES);
    }

    private TopicSet adoptResult(int result) {
        Memory.release(result);
        if (Memory.u8(result) != Exports.OK) {
            throw new IllegalArgumentException(Memory.textAt(result + 4));
        }
        return adopt(Memory.i32(result + 4));
    }

    private TopicSet adopt(int handle) {
        HostSet set = new HostSet(handle);
        sets.add(set);
        return set;
    }

    private final class HostSet implements TopicSet {
        private final int handle;

        HostSet(int handle) {
            this.handle = handle;
        }

        HostTopics topics() {
            return HostTopics.this;
        }

        @Override
        public TopicSet union(TopicSet other) {
            int result = newResult();
            importedUnite(handle, handleOf(other), result);
            return adoptResult(result);
        }

        @Override
        public TopicSet intersect(TopicSet other) {
            int result = newResult();
            importedIntersect(handle, handleOf(other), result);
            return adoptResult(result);
        }

        @Override
        public TopicSet without(TopicSet other) {
            int result = newResult();
            importedWithout(handle, handleOf(other), result);
            return adoptResult(result);
        }

        @Override
        public List<String> names(int start, int limit) {
            if (start < 0 || limit < 0) {
                throw new IllegalArgumentException("the start and the limit must not be negative");
            }
            int result = newResult();
            importedNames(handle, start, limit, result);
            Memory.release(result);
            String lines = Memory.textAt(result);
            List<String> names = new ArrayList<>();
            int at = 0;
            while (at < lines.length()) {
                int feed = lines.indexOf('\n', at);
                int end = feed < 0 ? lines.length() : feed;
                names.add(lines.substring(at, end));
                at = end + 1;
            }
            return names;
        }
    }
}
