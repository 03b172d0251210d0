package weir.compiler;

import java.util.List;
import org.teavm.asm.tree.AnnotationNode;

/** Reads the SDK's annotations from class files. */
final class Annotations {
    private Annotations() {
    }

    /** Returns an element of the annotation {@code weir.NAME}, or null. ASM gives null for an empty list. */
    static String text(List<AnnotationNode> annotations, String name, String element) {
        for (AnnotationNode annotation : annotations == null ? List.<AnnotationNode>of() : annotations) {
            if (!annotation.desc.equals("Lweir/" + name + ";") || annotation.values == null) {
                continue;
            }
            for (int i = 0; i < annotation.values.size(); i += 2) {
                if (annotation.values.get(i).equals(element)) {
                    return (String) annotation.values.get(i + 1);
                }
            }
        }
        return null;
    }
}
