import java.io.File;
import java.util.Set;
import org.apache.activemq.artemis.core.config.impl.*;
import org.apache.activemq.artemis.core.security.Role;
import org.apache.activemq.artemis.core.server.*;
import org.apache.activemq.artemis.spi.core.security.ActiveMQJAASSecurityManager;
import org.apache.activemq.artemis.spi.core.security.jaas.InVMLoginModule;

/** Runs Artemis. The arguments are a directory, a restricted user, its password and the acceptors. */
public class Artemis {
  public static void main(String[] arguments) throws Exception {
    var users = new SecurityConfiguration();
    users.addUser("guest", "guest");
    users.addRole("guest", "guest");
    users.setDefaultUser("guest");
    users.addUser(arguments[1], arguments[2]);
    users.addRole(arguments[1], "restricted");

    var settings = new ConfigurationImpl();
    settings.setBrokerInstance(new File(arguments[0]));
    settings.setJournalType(JournalType.NIO).setJMXManagementEnabled(false).setMaxDiskUsage(-1);
    // By default, a lone writer waits 3 ms for others before each fsync.
    settings.setJournalBufferTimeout_NIO(100_000);
    var guest = role("guest", true);
    settings.putSecurityRoles("#", Set.of(guest));
    settings.putSecurityRoles("allowed.#", Set.of(guest, role("restricted", true)));
    settings.putSecurityRoles("read-only.#", Set.of(guest, role("restricted", false)));
    for (int i = 3; i < arguments.length; i++) settings.addAcceptorConfiguration("a" + i, arguments[i]);

    var logins = new ActiveMQJAASSecurityManager(InVMLoginModule.class.getName(), users);
    var server = ActiveMQServers.newActiveMQServer(settings, null, logins, true);
    server.start();
    System.out.println(server.isActive() ? "ready" : "failed");
    Thread.currentThread().join();
  }

  static Role role(String name, boolean maySend) {
    return new Role(name, maySend, true, true, true, true, true, true, true, true, true, true, true);
  }
}
