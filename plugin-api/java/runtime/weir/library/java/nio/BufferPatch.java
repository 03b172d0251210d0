package weir.library.java.nio;

/** Discards a mark that lies beyond the position. TeaVM would move it to the start. */
final class BufferPatch {
    private int mark;

    public BufferPatch position(int position) {
        int before = mark;
        positionOriginal(position);
        mark = position < before ? -1 : before;
        return this;
    }

    private native BufferPatch positionOriginal(int position);
}
