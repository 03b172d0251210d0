package weir.library.jdk.internal.util;

import weir.library.Messages;
import weir.library.StandIn;

/** With this class, the JDK keeps host names out of messages. Here they stay in. */
@StandIn
final class ExceptionsPatch {
    public static boolean enhancedNonSocketExceptions() {
        return true;
    }

    public static SensitiveInfo filterNonSocketInfo(String text) {
        return new SensitiveInfo(text);
    }

    public static String formatMsg(String format, SensitiveInfo... parts) {
        return Messages.format(format, (Object[]) parts);
    }

    /** A part of a message. */
    @StandIn
    static final class SensitiveInfo {
        private final String text;

        SensitiveInfo(String text) {
            this.text = text;
        }

        public SensitiveInfo prefixWith(String prefix) {
            return new SensitiveInfo(prefix + text);
        }

        @Override
        public String toString() {
            return text;
        }
    }
}
