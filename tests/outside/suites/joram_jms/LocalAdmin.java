import java.util.*;
import javax.naming.*;
import junit.framework.*;
import org.apache.qpid.jms.jndi.JmsInitialContextFactory;
import org.objectweb.jtests.jms.admin.Admin;

/** Gives the tests their connection factories and destinations, and runs them. */
public class LocalAdmin implements Admin {
  private final Hashtable<String, String> names = new Hashtable<>();

  /** Lists the tests of the classes, or runs the tests CLASS.METHOD. Each gets a line of output. */
  public static void main(String[] arguments) throws Exception {
    var tests = "org.objectweb.jtests.jms.conform.";
    for (var name : List.of(arguments).subList(1, arguments.length)) {
      if (arguments[0].equals("list")) {
        for (var each : Collections.list(new TestSuite(Class.forName(tests + name)).tests())) {
          System.out.println(name + "." + ((TestCase) each).getName());
        }
        continue;
      }
      int dot = name.lastIndexOf('.');
      var result = new TestResult();
      TestSuite.createTest(Class.forName(tests + name.substring(0, dot)), name.substring(dot + 1)).run(result);
      var failures = Collections.list(result.errors());
      failures.addAll(Collections.list(result.failures()));
      System.out.println(name + " " + (failures.isEmpty() ? "" : failures.get(0).trace().replace('\n', '\f')));
    }
    System.exit(0);
  }

  @Override public String getName() { return "Qpid JMS"; }
  @Override public Context createContext() throws NamingException {
    return new JmsInitialContextFactory().getInitialContext(names);
  }

  @Override public void createConnectionFactory(String name) {
    names.put("connectionfactory." + name, System.getProperty("url"));
  }
  @Override public void createQueueConnectionFactory(String name) { createConnectionFactory(name); }
  @Override public void createTopicConnectionFactory(String name) { createConnectionFactory(name); }

  // Each test gets new destinations, which both brokers create on first use. So none is deleted.
  @Override public void createQueue(String name) { names.put("queue." + name, name + UUID.randomUUID()); }
  @Override public void createTopic(String name) { names.put("topic." + name, name + UUID.randomUUID()); }
  @Override public void deleteQueue(String name) {}
  @Override public void deleteTopic(String name) {}
  @Override public void deleteConnectionFactory(String name) {}
  @Override public void deleteQueueConnectionFactory(String name) {}
  @Override public void deleteTopicConnectionFactory(String name) {}
  @Override public void startServer() {}
  @Override public void stopServer() {}
  @Override public void start() {}
  @Override public void stop() {}
}
