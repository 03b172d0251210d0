package fuzzing;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Random;
import weir.Json;

/** Runs the fuzz tests. Arguments: seconds, seed, the guest's classes, the tests' classes, and cases.json. */
public final class Fuzz {
    private Fuzz() {
    }

    public static void main(String[] args) throws Exception {
        long seed = Long.parseLong(args[1]);
        System.out.println("seed " + seed);
        StandIns standIns = new StandIns(Path.of(args[2]), Path.of(args[3]));
        standIns.checkCases(Json.parse(Files.readAllBytes(Path.of(args[4]))));
        JsonCheck.checkNestingLimit();

        Inputs inputs = new Inputs(new Random(seed));
        long end = System.nanoTime() + Long.parseLong(args[0]) * 1_000_000_000;
        long rounds = 0;
        long valid = 0;
        do {
            String text = inputs.document();
            valid += JsonCheck.checkDocument(text) ? 1 : 0;
            JsonCheck.checkNumber(inputs.number());
            JsonCheck.checkUtf8(text, inputs.damagedBytes(text));
            standIns.checkFastjson(text);
            standIns.checkSlf4j(inputs.logPattern());
            rounds++;
        } while (System.nanoTime() < end);
        System.out.println(rounds + " documents, " + valid + " of them valid; " + standIns.summary());
    }
}
