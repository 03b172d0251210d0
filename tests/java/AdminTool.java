import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.Field;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.List;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.netty.NettyRemotingClient;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.body.ClusterInfo;

/**
 * AdminTool NAMESERVER: runs the stock mqadmin for each line of tab-separated arguments, and prints its output as one
 * line of Base64.
 */
public class AdminTool {
    private static final int WARM_UP_MILLIS = 120_000;

    public static void main(String[] arguments) throws Exception {
        PrintStream replies = System.out;
        ByteArrayOutputStream output = new ByteArrayOutputStream();
        System.setOut(new PrintStream(output, true, StandardCharsets.UTF_8));
        warmUp(arguments[0]);
        // The tool reports rejected requests on standard error.
        System.setErr(System.out);
        Class<?> tool = Class.forName("org.apache.rocketmq.tools.command.MQAdminStartup");
        Field commands = tool.getDeclaredField("SUB_COMMANDS");
        commands.setAccessible(true);
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            // Each run needs new commands, because some keep the client that they have shut down.
            ((List<?>) commands.get(null)).clear();
            output.reset();
            tool.getMethod("main", String[].class).invoke(null, (Object) line.split("\t", -1));
            replies.println(Base64.getEncoder().encodeToString(output.toByteArray()));
        }
        System.exit(0);
    }

    /** Loads the classes of a request. On a busy machine, that takes longer than the tool's timeout of three seconds. */
    private static void warmUp(String nameServer) throws Exception {
        NettyClientConfig config = new NettyClientConfig();
        config.setConnectTimeoutMillis(WARM_UP_MILLIS);
        NettyRemotingClient client = new NettyRemotingClient(config);
        client.start();
        RemotingCommand request = RemotingCommand.createRequestCommand(RequestCode.GET_BROKER_CLUSTER_INFO, null);
        ClusterInfo.decode(client.invokeSync(nameServer, request, WARM_UP_MILLIS).getBody(), ClusterInfo.class);
        client.shutdown();
    }
}
