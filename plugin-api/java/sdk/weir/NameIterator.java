package weir;

import java.util.Iterator;
import java.util.List;
import java.util.NoSuchElementException;

/** Reads the names of a set one page at a time. */
final class NameIterator implements Iterator<String> {
    private static final int PAGE_NAMES = 1000;

    private final TopicSet set;
    private List<String> page = List.of();
    private int pageStart;
    private int index;

    NameIterator(TopicSet set) {
        this.set = set;
    }

    @Override
    public boolean hasNext() {
        if (index == page.size()) {
            pageStart += index;
            index = 0;
            page = set.names(pageStart, PAGE_NAMES);
        }
        return index < page.size();
    }

    @Override
    public String next() {
        if (!hasNext()) {
            throw new NoSuchElementException();
        }
        return page.get(index++);
    }
}
