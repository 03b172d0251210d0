import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;

/** java JvmResults.java jvm-results.txt: replaces the digits before each pattern with this JVM's results. */
public final class JvmResults {
    public static void main(String[] arguments) throws Exception {
        Path file = Path.of(arguments[0]);
        List<String> lines = Files.readAllLines(file);
        for (int row = 1; row < lines.size(); row++) {
            String text = lines.get(row).substring(lines.get(row).indexOf('\t') + 1);
            Pattern pattern = Pattern.compile(text);
            StringBuilder digits = new StringBuilder();
            for (String name : lines.get(0).split("\t")) {
                digits.append(pattern.matcher(name).matches() ? '1' : '0');
            }
            lines.set(row, digits + "\t" + text);
        }
        Files.write(file, lines);
    }
}
