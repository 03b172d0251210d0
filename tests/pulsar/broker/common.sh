# shellcheck shell=bash
# Definitions shared by `start` and `start-cluster`. The caller sets `here` to this file's directory.

# free_ports N
# Prints N distinct free loopback ports. They are below the ephemeral range, where an outgoing connection could take a
# port before Java listens on it.
free_ports() {
    python3 - "$1" << 'END'
import random, socket, sys
bound = []
while len(bound) < int(sys.argv[1]):
    try:
        bound.append(socket.create_server(("127.0.0.1", random.randrange(20000, 32000))))
    except OSError:
        continue
print(*(server.getsockname()[1] for server in bound))
END
}

# compile DIRECTORY CLASS CLASSPATH
# Compiles CLASS.java into DIRECTORY. It gets only Pulsar's own jars and Netty's buffers, because opening all takes seconds.
compile() {
    local jars
    jars=$(tr : '\n' <<< "$3" | grep -E '/(org/apache/pulsar|io/netty/netty-(buffer|common))/' | paste -sd :)
    javac -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -nowarn -proc:none -cp "$jars" -d "$1" "${here:?}/$2.java" >&2
}

# package_filter NAME CLASS CLASSPATH
# Writes filters/NAME.nar from CLASS.java. Pulsar loads each entry filter from its own archive.
package_filter() {
    mkdir -p "filters/$1/META-INF/services"
    compile "filters/$1" "$2" "$3"
    printf '%s\n' "name: $1" "description: a test filter" "entryFilterClass: $2" \
        > "filters/$1/META-INF/services/entry_filter.yaml"
    jar --create --file "filters/$1.nar" -C "filters/$1" .
}

# JVM options of every Pulsar process.
pulsar_options=(-XX:TieredStopAtLevel=1 -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote
    -Dio.netty.tryReflectionSetAccessible=true -Dbookkeeper.tcnative=disabled
    -Dlog4j2.configurationFile="${here:?}/log4j2.properties")
for package in java.base/java.{lang,lang.reflect,io,util,util.zip,nio} java.base/jdk.internal.{misc,platform} \
    java.base/sun.{net,nio.ch} java.management/sun.management jdk.management/com.sun.management.internal; do
    pulsar_options+=(--add-opens "$package=ALL-UNNAMED")
done
