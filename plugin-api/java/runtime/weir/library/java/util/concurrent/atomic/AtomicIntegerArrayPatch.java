package weir.library.java.util.concurrent.atomic;

import weir.library.StandIn;

/** With one thread, this is a plain array. Gson has an adapter for it. */
@StandIn
final class AtomicIntegerArrayPatch {
    private final int[] elements;

    AtomicIntegerArrayPatch(int length) {
        elements = new int[length];
    }

    public int length() {
        return elements.length;
    }

    public int get(int index) {
        return elements[index];
    }

    public void set(int index, int value) {
        elements[index] = value;
    }
}
