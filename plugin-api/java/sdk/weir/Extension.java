package weir;

import java.lang.annotation.ElementType;
import java.lang.annotation.Target;

/** Names a filter or lister. Without this annotation, its name in weir is that of the Java class. */
@Target(ElementType.TYPE)
public @interface Extension {
    /** Returns the class name that bindings and commands use, such as {@code shop.LargeOrders}. */
    String name();

    /** Returns the extension's own version, as free text. */
    String version() default "0.0.0";
}
