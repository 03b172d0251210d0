package weir.library;

import java.lang.annotation.ElementType;
import java.lang.annotation.Target;

/** Marks a field of a patch that the patched class does not have yet. */
@Target(ElementType.FIELD)
public @interface Added {
}
