package weir.library;

import java.lang.annotation.ElementType;
import java.lang.annotation.Target;

/** Marks a patch that replaces the whole class. */
@Target(ElementType.TYPE)
public @interface StandIn {
}
