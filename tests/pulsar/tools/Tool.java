import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.Properties;
import org.apache.pulsar.admin.cli.PulsarAdminTool;

/**
 * The stock `pulsar-admin`, without the seconds that Java takes to start for each command. Each line is its arguments.
 * Says `ok` or `error`, and what it printed, with one space for each run of white space.
 */
public class Tool extends PulsarAdminTool {
    Tool(Properties properties) throws Exception {
        super(properties);
    }

    public static void main(String[] arguments) throws Exception {
        PrintStream answers = System.out;
        ByteArrayOutputStream printed = new ByteArrayOutputStream();
        System.setOut(new PrintStream(printed, true, UTF_8));
        System.setErr(System.out);
        Properties properties = new Properties();
        properties.setProperty("webServiceUrl", arguments[0]);
        String authority = System.getenv("LOGIN_CA_FILE");
        String token = System.getenv("LOGIN_TOKEN_FILE");
        String certificate = System.getenv("LOGIN_CERT_FILE");
        if (authority != null) {
            properties.setProperty("tlsTrustCertsFilePath", authority);
            properties.setProperty("tlsEnableHostnameVerification", "true");
        }
        if (token != null) {
            properties.setProperty("authPlugin", "org.apache.pulsar.client.impl.auth.AuthenticationToken");
            properties.setProperty("authParams", "file://" + token);
        } else if (certificate != null) {
            properties.setProperty("authPlugin", "org.apache.pulsar.client.impl.auth.AuthenticationTls");
            properties.setProperty(
                    "authParams", "tlsCertFile:" + certificate + ",tlsKeyFile:" + System.getenv("LOGIN_KEY_FILE"));
        }
        Tool tool = new Tool(properties);
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            printed.reset();
            String head = tool.run(line.split(" ")) ? "ok\tprinted=" : "error\t";
            answers.println(head + printed.toString(UTF_8).strip().replaceAll("\\s+", " "));
            answers.flush();
        }
        System.exit(0);
    }
}
