import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.Socket;
import java.net.URI;
import org.apache.pulsar.common.api.proto.BaseCommand;
import org.apache.pulsar.common.api.proto.BaseCommand.Type;
import org.apache.pulsar.common.api.proto.CommandSubscribe.SubType;
import org.apache.pulsar.common.api.proto.ScalableConsumerType;

/**
 * Uses Pulsar's protocol classes without a client.
 *
 * <p>RawCommands prints the number and name of every command type. RawCommands URL TOPIC [SEGMENT] sends the requests for a
 * scalable topic and a SUBSCRIBE for a segment, and prints the id and the error of each response.
 */
public class RawCommands {
    public static void main(String[] arguments) throws IOException {
        if (arguments.length == 0) {
            for (Type type : Type.values()) {
                System.out.println(type.getValue() + " " + type);
            }
            return;
        }
        URI url = URI.create(arguments[0]);
        BaseCommand request = new BaseCommand().setType(Type.CONNECT);
        request.setConnect().setClientVersion("raw").setProtocolVersion(21);
        // On a busy machine, loading the encoder's classes can take longer than a server waits for CONNECT.
        request.toByteArray();
        try (Socket socket = new Socket(url.getHost(), url.getPort())) {
            exchange(socket, request).getConnected();

            request.clear().setType(Type.SCALABLE_TOPIC_LOOKUP).setScalableTopicLookup().setSessionId(1).setTopic(arguments[1]);
            var layout = exchange(socket, request).getScalableTopicUpdate();
            print(layout.getSessionId(), layout.hasError() ? layout.getError() + " " + layout.getMessage() : "served");

            request.clear().setType(Type.SCALABLE_TOPIC_SUBSCRIBE).setScalableTopicSubscribe().setRequestId(2)
                .setTopic(arguments[1]).setSubscription("raw").setConsumerName("raw").setConsumerId(1)
                .setConsumerType(ScalableConsumerType.values()[0]);
            var segments = exchange(socket, request).getScalableTopicSubscribeResponse();
            print(segments.getRequestId(), segments.hasError() ? segments.getError() + " " + segments.getMessage() : "served");

            request.clear().setType(Type.WATCH_SCALABLE_TOPICS).setWatchScalableTopics().setWatchId(3).setNamespace("public/default");
            var topics = exchange(socket, request).getWatchScalableTopicsUpdate();
            print(topics.getWatchId(), topics.hasError() ? topics.getError() + " " + topics.getMessage() : "served");

            if (arguments.length > 2) {
                request.clear().setType(Type.SUBSCRIBE).setSubscribe().setRequestId(4).setTopic(arguments[2])
                    .setSubscription("raw").setConsumerId(2).setSubType(SubType.Shared);
                var error = exchange(socket, request).getError();
                print(error.getRequestId(), error.getError().toString());
            }
        }
    }

    private static void print(long id, String outcome) {
        System.out.println("outcome: " + id + " " + outcome);
    }

    /** Sends a request and returns its response, which is an ERROR or has the next type number. */
    private static BaseCommand exchange(Socket socket, BaseCommand request) throws IOException {
        byte[] bytes = request.toByteArray();
        DataOutputStream output = new DataOutputStream(socket.getOutputStream());
        output.writeInt(bytes.length + 4);
        output.writeInt(bytes.length);
        output.write(bytes);
        DataInputStream input = new DataInputStream(socket.getInputStream());
        while (true) {
            input.readInt();
            BaseCommand response = new BaseCommand();
            response.parseFrom(input.readNBytes(input.readInt()));
            if (response.getType().getValue() == request.getType().getValue() + 1 || response.getType() == Type.ERROR) {
                return response;
            }
        }
    }
}
