package weir.library.sun.nio.cs;

import java.nio.charset.Charset;
import java.nio.charset.CharsetDecoder;
import java.nio.charset.CharsetEncoder;
import weir.library.StandIn;

/** Keeps no cache. */
@StandIn
final class ThreadLocalCodersPatch {
    public static CharsetDecoder decoderFor(Object charset) {
        return ((Charset) charset).newDecoder();
    }

    public static CharsetEncoder encoderFor(Object charset) {
        return ((Charset) charset).newEncoder();
    }
}
