package weir.library.java.util;

/** Keeps long buckets as lists. Trees would need reflection, and make every filter larger. */
final class HashMapPatch {
    private static final int MIN_TREEIFY_CAPACITY = 64;

    void treeifyBin(Node[] table, int hash) {
        // The order of iteration depends on this.
        if (table.length < MIN_TREEIFY_CAPACITY) {
            resize();
        }
    }

    native Node[] resize();

    /** Names the class. */
    static final class Node {
    }
}
