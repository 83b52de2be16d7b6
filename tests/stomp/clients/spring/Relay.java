import java.util.List;
import java.util.concurrent.LinkedBlockingQueue;
import org.springframework.messaging.Message;
import org.springframework.messaging.simp.SimpMessagingTemplate;
import org.springframework.messaging.simp.stomp.*;
import org.springframework.messaging.support.*;

/** Plays a browser behind Spring's broker relay, and prints what it gets. Arguments: HOST PORT TOPIC. */
public class Relay {
  static final ExecutorSubscribableChannel fromBrowser = new ExecutorSubscribableChannel();
  static final LinkedBlockingQueue<Message<?>> toBrowser = new LinkedBlockingQueue<>();

  public static void main(String[] args) throws Exception {
    reactor.util.Loggers.useJdkLoggers();
    var fromServer = new ExecutorSubscribableChannel();
    var relay = new StompBrokerRelayMessageHandler(
        fromBrowser, (message, timeout) -> toBrowser.add(message), fromServer, List.of("/topic"));
    relay.setRelayHost(args[0]);
    relay.setRelayPort(Integer.parseInt(args[1]));
    relay.setApplicationEventPublisher(event -> {});
    relay.start();
    while (!relay.isBrokerAvailable()) Thread.sleep(20);
    ask(StompCommand.CONNECT, null, "", "accept-version", "1.1,1.2");
    ask(StompCommand.SUBSCRIBE, args[2], "", "id", "s", "receipt", "1");
    new SimpMessagingTemplate(fromServer).convertAndSend(args[2], "server".getBytes());
    printNext();
    ask(StompCommand.SEND, args[2], "browser");
    ask(StompCommand.DISCONNECT, null, "", "receipt", "2");
    System.exit(0);
  }

  static void ask(StompCommand command, String to, String body, String... pairs) throws Exception {
    var headers = StompHeaderAccessor.create(command);
    headers.setSessionId("browser");
    headers.setDestination(to);
    headers.setLeaveMutable(true);
    for (int i = 0; i < pairs.length; i += 2) headers.setNativeHeader(pairs[i], pairs[i + 1]);
    fromBrowser.send(MessageBuilder.createMessage(body.getBytes(), headers.getMessageHeaders()));
    printNext();
  }

  static void printNext() throws Exception {
    Message<?> message;
    StompCommand command;
    do { // Spring takes the line end after a frame for a heart-beat.
      message = toBrowser.take();
      command = StompHeaderAccessor.getCommand(message.getHeaders());
    } while (command == null);
    var body = new String((byte[]) message.getPayload());
    System.out.println(command + (body.isEmpty() ? "" : ":" + body));
  }
}
