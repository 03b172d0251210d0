package weir.library.java.time.zone;

import java.time.zone.ZoneRulesProvider;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentMap;
import java.util.concurrent.CopyOnWriteArrayList;

/** Registers the JDK's time zones without looking for other providers. */
final class ZoneRulesProviderPatch {
    private static final CopyOnWriteArrayList<ZoneRulesProvider> PROVIDERS = new CopyOnWriteArrayList<>();
    private static final ConcurrentMap<String, ZoneRulesProvider> ZONES = new ConcurrentHashMap<>();

    static {
        ZoneRulesProvider.registerProvider((ZoneRulesProvider) (Object) new TzdbZoneRulesProviderPatch());
    }
}
