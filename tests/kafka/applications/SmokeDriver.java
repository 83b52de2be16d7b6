import java.io.PrintStream;
import java.time.Duration;
import java.util.Scanner;
import org.apache.kafka.streams.tests.SmokeTestDriver;

/**
 * Runs the driver of Kafka's StreamsSmokeTest in stages. Arguments: BOOTSTRAP KEYS RECORDS_PER_KEY STAGE.
 *
 * <p>After each STAGE records, it waits for a line of input. In the end it demands exact results,
 * which Kafka's own main class does only for exactly-once processing.
 */
public class SmokeDriver {
  public static void main(String[] arguments) {
    String bootstrap = arguments[0];
    int keys = Integer.parseInt(arguments[1]), perKey = Integer.parseInt(arguments[2]);
    int stage = Integer.parseInt(arguments[3]);
    Scanner input = new Scanner(System.in);
    // The driver has no hook, but it prints its progress on the thread that produces.
    System.setOut(new PrintStream(System.out, true) {
      @Override
      public void println(String line) {
        super.println(line);
        if (line.endsWith(" records produced")) {
          int produced = Integer.parseInt(line.split(" ")[1]);
          if (produced % stage == 0 && produced < keys * perKey) input.nextLine();
        }
      }
    });
    var sent = SmokeTestDriver.generate(bootstrap, keys, perKey, Duration.ZERO);
    System.exit(SmokeTestDriver.verify(bootstrap, sent, perKey, true).passed() ? 0 : 1);
  }
}
