package weir.runtime;

import weir.Json;

/** Converts a part of the configuration to its Java type. The compiler generates one for each record. */
interface Converter {
    Object convert(Json json);
}
