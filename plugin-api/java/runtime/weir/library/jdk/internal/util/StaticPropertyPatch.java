package weir.library.jdk.internal.util;

import weir.library.StandIn;

/** The system properties that the JDK saves at its start. */
@StandIn
final class StaticPropertyPatch {
    public static String fileEncoding() {
        return "UTF-8";
    }

    public static String javaHome() {
        return "";
    }
}
