package weir;

import java.lang.annotation.ElementType;
import java.lang.annotation.Target;

/** Makes a key of the configuration optional. */
@Target(ElementType.RECORD_COMPONENT)
public @interface Default {
    /** Returns the value of an omitted key: plain text for a string, pattern or enum, and JSON for other types. */
    String value();
}
