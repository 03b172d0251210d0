package fuzzing;

import java.io.IOException;
import java.lang.reflect.Method;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Path;
import org.slf4j.helpers.MessageFormatter;
import weir.Json;

/** Compares the stand-ins, in a class loader of their own, with the real classes on the class path. */
final class StandIns {
    private static final String CALLS = "FastjsonCalls";

    /** Huge exponents make both sides compute for minutes. */
    static final String HUGE_EXPONENT = "(?s).*[eE][-+]?[0-9,]{5}.*";

    private final Method real;
    private final Method standIn;
    private final Method reset;
    private final Method hasFailed;
    private final Method format;
    private long equal;
    private long unsupported;

    StandIns(Path guest, Path tests) throws IOException, ReflectiveOperationException {
        URL[] path = {guest.toUri().toURL(), tests.toUri().toURL()};
        ClassLoader loader = new URLClassLoader(path, ClassLoader.getPlatformClassLoader());
        real = method(StandIns.class.getClassLoader(), CALLS, "describe", String.class);
        standIn = method(loader, CALLS, "describe", String.class);
        reset = method(loader, "weir.runtime.Failures", "reset");
        hasFailed = method(loader, "weir.runtime.Failures", "hasFailed");
        format = method(loader, "org.slf4j.Placeholders", "format", String.class, Object[].class);
    }

    /** Checks what the uploads' cases expect of fastjson. */
    void checkCases(Json cases) throws ReflectiveOperationException {
        int checked = 0;
        for (Json upload : cases.asList()) {
            for (int i = 0; upload.get("lines").get(i).isPresent(); i++) {
                Json line = upload.get("lines").get(i);
                Json properties = line.get("properties");
                if (properties.get("do").toString().equals("\"fastjson\"") && properties.get("want").isPresent()) {
                    String text = line.get("payload").asString();
                    JsonCheck.assertEqual(real.invoke(null, text), properties.get("want").asString(), text);
                    checked++;
                }
            }
        }
        JsonCheck.assertEqual(true, checked > 0, "cases.json has cases for fastjson");
    }

    /** The stand-in must give the real result, unless it fails the message. */
    void checkFastjson(String text) throws ReflectiveOperationException {
        if (text.matches(HUGE_EXPONENT)) {
            return;
        }
        reset.invoke(null);
        Object actual = standIn.invoke(null, text);
        if ((Boolean) hasFailed.invoke(null)) {
            unsupported++;
        } else {
            JsonCheck.assertEqual(real.invoke(null, text), actual, text);
            equal++;
        }
    }

    void checkSlf4j(String pattern) throws ReflectiveOperationException {
        Object[] arguments = {new int[] {1, 2}, null};
        String expected = MessageFormatter.arrayFormat(pattern, arguments).getMessage();
        JsonCheck.assertEqual(expected, format.invoke(null, pattern, arguments), pattern);
    }

    String summary() {
        return "fastjson's stand-in agreed on " + equal + " and failed the message on " + unsupported;
    }

    private static Method method(ClassLoader loader, String type, String name, Class<?>... parameters)
            throws ReflectiveOperationException {
        Method method = loader.loadClass(type).getDeclaredMethod(name, parameters);
        method.setAccessible(true);
        return method;
    }
}
