package weir;

import java.lang.annotation.ElementType;
import java.lang.annotation.Target;

/** Describes a key of the configuration in its JSON Schema. */
@Target(ElementType.RECORD_COMPONENT)
public @interface Description {
    /** Returns the text that an operator sees. */
    String value();
}
