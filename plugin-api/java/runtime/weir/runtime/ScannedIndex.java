package weir.runtime;

import java.nio.charset.StandardCharsets;
import weir.internal.JsonIndex;

/**
 * The index of a text that {@link JsonScanner} has checked where the host has put it.
 *
 * <p>A filter may keep a value beyond its message's call, so this has a copy of the tokens and the text, which it takes
 * eight bytes at a time. Only the values that the filter reads become strings.
 */
final class ScannedIndex extends JsonIndex {
    /** The tokens need up to eight times as much linear memory. */
    private static final int MAX_BYTES = 1 << 18;

    private static char[] scratch;

    /** The tokens, and then the text. */
    private final long[] words;
    private final int textAt;

    private ScannedIndex(long[] words, int count) {
        super(count);
        this.words = words;
        textAt = count * Long.BYTES;
    }

    /** Returns null if the caller must parse the text itself. */
    static JsonIndex of(int start, int length, boolean needsAscii) {
        if (length > MAX_BYTES) {
            return null;
        }
        // The first word keeps the tokens apart from a text that has just been allocated.
        int space = Memory.allocate(Long.BYTES * (length + 2));
        int tokens = space + Long.BYTES;
        int count = needsAscii && !JsonScanner.isAscii(start, length) ? -1 : JsonScanner.scan(start, length, tokens);
        Memory.release(space);
        if (count < 0) {
            return null;
        }
        long[] words = new long[count + (length + Long.BYTES - 1) / Long.BYTES];
        Memory.copyWords(tokens, words, 0, count);
        Memory.copyWords(start, words, count, words.length);
        return new ScannedIndex(words, count);
    }

    @Override
    public JsonIndex unused() {
        return built(0) == null ? this : new ScannedIndex(words, textAt / Long.BYTES);
    }

    @Override
    public int kind(int token) {
        return (int) words[token] & 0xff;
    }

    @Override
    public int next(int token) {
        long word = words[token];
        return JsonScanner.isContainer(word) ? JsonScanner.end(word) : token + 1;
    }

    @Override
    public String text(int token) {
        int start = JsonScanner.start(words[token]);
        String text = decode(start, JsonScanner.end(words[token]) - start);
        if (kind(token) != ESCAPED) {
            return text;
        }
        JsonIndex escaped = new JsonIndex(text);
        return escaped.text(escaped.add(ESCAPED, 0, text.length()));
    }

    @Override
    protected int search(int object, String name) {
        int length = name.length();
        boolean isAscii = true;
        for (int i = 0; i < length; i++) {
            isAscii &= name.charAt(i) < 0x80;
        }
        int found = NONE;
        for (int token = object + 1, end = next(object); token < end; token = next(token + 1)) {
            int start = JsonScanner.start(words[token]);
            boolean isEqual = isAscii ? JsonScanner.end(words[token]) - start == length && isAt(start, name)
                    : text(token).equals(name);
            found = isEqual ? token + 1 : found;
        }
        return found;
    }

    private boolean isAt(int start, String name) {
        for (int i = 0; i < name.length(); i++) {
            if (byteAt(start + i) != name.charAt(i)) {
                return false;
            }
        }
        return true;
    }

    private byte byteAt(int offset) {
        return (byte) (words[textAt + offset >> 3] >>> (offset << 3));
    }

    /** Short ASCII text, which most values are, needs no temporary array. */
    private String decode(int start, int length) {
        if (scratch == null) {
            scratch = new char[Memory.SCRATCH_CHARS];
        }
        char[] chars = scratch;
        int ascii = 0;
        for (int end = Math.min(length, chars.length); ascii < end && byteAt(start + ascii) >= 0; ascii++) {
            chars[ascii] = (char) byteAt(start + ascii);
        }
        if (ascii == length) {
            return new String(chars, 0, length);
        }
        byte[] bytes = new byte[length];
        for (int i = 0; i < length; i++) {
            bytes[i] = byteAt(start + i);
        }
        return new String(bytes, StandardCharsets.UTF_8);
    }
}
