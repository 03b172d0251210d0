package weir.runtime;

import java.util.LinkedHashMap;
import java.util.Map;
import org.teavm.interop.Export;
import weir.Json;
import weir.Lister;
import weir.Request;

/** The interface {@code lister} in the canonical ABI. */
final class ListerExports {
    private static Lister lister;

    private ListerExports() {
    }

    static String start(Lister extension) {
        lister = extension;
        return "[]";
    }

    @Export(name = "weir:extension/lister@1.0.0#answer")
    static int answer(int request, int length) {
        Failures.reset();
        HostTopics topics = new HostTopics();
        int answer = HostTopics.NO_HANDLE;
        try {
            answer = topics.handleOf(lister.list(parse(Json.parse(Memory.text(request, length))), topics));
        } catch (Throwable error) {
            Failures.record(error);
        }
        if (Failures.hasFailed()) {
            topics.close(HostTopics.NO_HANDLE);
            return Exports.result(Exports.ERROR, Failures.reason());
        }
        topics.close(answer);
        return Exports.result(Exports.OK, answer, 0);
    }

    private static Request parse(Json request) {
        Map<String, String> properties = new LinkedHashMap<>();
        for (Map.Entry<String, Json> property : request.get("properties").asMap().entrySet()) {
            properties.put(property.getKey(), property.getValue().asString());
        }
        Json role = request.get("role");
        return new Request(request.get("namespace").asString(), Request.Mode.valueOf(request.get("mode").asString()),
                properties, role.isPresent() ? role.asString() : null);
    }
}
