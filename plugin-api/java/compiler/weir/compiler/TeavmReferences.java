package weir.compiler;

import org.teavm.asm.ClassReader;

/** Finds references to TeaVM's classes and annotations in a class file. */
final class TeavmReferences {
    private static final int UTF8_TAG = 1;

    private TeavmReferences() {
    }

    /** Each such reference has a name or descriptor in the constant pool, however it is used. */
    static boolean occurIn(byte[] classFile) {
        ClassReader reader = new ClassReader(classFile);
        for (int index = 1; index < reader.getItemCount(); index++) {
            int item = reader.getItem(index);
            if (item != 0 && reader.readByte(item - 1) == UTF8_TAG && text(reader, item).contains("org/teavm/")) {
                return true;
            }
        }
        return false;
    }

    /** Decodes as leniently as TeaVM's parser does, so that an overlong encoding hides nothing. */
    private static String text(ClassReader reader, int item) {
        StringBuilder text = new StringBuilder();
        int at = item + 2;
        int end = at + reader.readUnsignedShort(item);
        while (at < end) {
            int first = reader.readByte(at++);
            int following = first < 0x80 ? 0 : (first & 0xe0) == 0xc0 ? 1 : 2;
            int c = following == 0 ? first : first & 0x3f >> following;
            for (int i = 0; i < following; i++) {
                c = c << 6 | reader.readByte(at++) & 0x3f;
            }
            text.append((char) c);
        }
        return text.toString();
    }
}
